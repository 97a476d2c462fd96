package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// file is one input file.
type file struct {
	name       string // sort key: the path as configured, or relative to GOROOT/src for gosource
	path       string
	size       int64
	validation bool   // from data.validation
	knownText  bool   // selected as text or source code, so its format is not detected
	tailAt     int64  // if positive, the text from about here on is held out
	imageDir   string // the folder of classes that it lists, or ""
	partition  string // see rows.Source
	origin
	source *sourceReader // nil unless it is from data.sources

	besideUncommitted bool   // its path also selects files that are skipped; see tableFilter
	correction        string // without which its path selected other files

	// Only one file of a path lists those that are not read.
	ignored []file   // that may have rows
	strays  []string // that only their content can show to have rows

	// These are set only for a client's sample; see files_sampled.go.
	remote   *io.SectionReader
	parts    rows.Parts
	scale    float64 // the bytes that its sample was drawn from, over those of the sample
	maxScale float64 // the same for all files, whatever data.max_bytes is

	// Results of the last pass.
	checksum  uint64 // 0 before the first
	detected  string
	textBytes int64 // of a plain-text file
	skipped   badRows
	counts    rowCounts

	convention *boxes.Convention // of its coordinates, if those are converted
}

// blame puts the config key that selected the file before err.
func (f *file) blame(err error) error {
	if f.validation {
		return fmt.Errorf("data.validation: %w", err)
	}
	return f.source.prefix().reword(fmt.Errorf("data.path: %w", err))
}

func isCandidate(f file) bool { return !f.otherSplit }

// precedence orders the ways in which several paths selected one file. The lowest counts.
func (f file) precedence() int {
	return slices.Index([]bool{f.origin == origin{}, f.dir == "", !f.otherSplit, true}, true)
}

// listFiles expands paths, the value of the config key, into distinct files
// sorted by name. It reports all paths that match nothing. corpus.selectSplits
// completes the selection.
func listFiles(ctx context.Context, s Settings, key string, paths []string, use dataset.Use, log func(string, ...any)) ([]file, error) {
	var files []file
	var errs []error
	for i, p := range paths {
		if slices.Contains(paths[:i], p) && use == dataset.Training {
			log("warning: %s is listed twice, but read once; to train on it twice, set repeat in data.sources", p)
			continue
		}
		found, err := listSource(ctx, s, p, use, log)
		if err == nil && !slices.ContainsFunc(found, isCandidate) {
			err = fmt.Errorf("%q: no file matches %s; name other files or extend data.include, to '*' for files without an extension "+
				"(images need a folder per class, or a metadata.jsonl)", p, s.describePatterns())
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", key, err))
		}
		files = append(files, found...)
	}
	findRemote(ctx, files)
	slices.SortStableFunc(files, func(a, b file) int { return cmp.Or(cmp.Compare(a.name, b.name), a.precedence()-b.precedence()) })
	return slices.CompactFunc(files, func(a, b file) bool { return a.path == b.path }), errors.Join(errs...)
}

// listSource expands one path.
func listSource(ctx context.Context, s Settings, p string, use dataset.Use, log func(string, ...any)) ([]file, error) {
	if p == GoSource {
		return listGoSource(ctx)
	}
	if p == Stories {
		var err error
		if p, err = writeStories(s.CacheDir); err != nil {
			return nil, err
		}
	}
	paths, pattern := []string{filepath.Clean(p)}, ""
	if _, err := os.Lstat(p); err != nil {
		if strings.Contains(p, "://") {
			return nil, fmt.Errorf("%s is a URL; download the data and give its path%s", p, dataset.Hint(p))
		}
		if p == "-" {
			return nil, errors.New("standard input (-) cannot be read; " + saveToFile)
		}
		if !hasMeta(p) {
			return nil, fmt.Errorf("%w; name an existing directory, file or pattern%s", err, dataset.Hint(p))
		}
		pattern = filepath.Clean(p)
		if paths, err = glob(p); err != nil {
			return nil, fmt.Errorf("%q: %w", p, err)
		}
		if len(paths) == 0 {
			return nil, fmt.Errorf("the pattern %q matches nothing", p)
		}
	}
	var named, searched []file
	var strays []string
	tables := tableFilter{named: p}
	w := walker{ctx: ctx, include: slices.Concat(s.patternGroups()...), seen: map[string]bool{}}
	w.skip = func(dir, _ string) bool { return len(s.Include) == 0 && isRunDir(dir) }
	for _, path := range paths {
		info, err := os.Stat(path)
		switch {
		case err != nil:
			w.fail(err)
		case info.IsDir():
			w.files, w.paths, w.images, w.others = nil, nil, nil, nil
			w.directory(path)
			if classes, err := s.listClassFolder(path, &w, use, log); classes != nil || err != nil {
				named, w.errs = append(named, classes...), append(w.errs, err)
				continue
			}
			for i := range w.files {
				w.files[i].origin = origin{dir: path, glob: pattern}
			}
			files, whole, err := s.applyDescriptions(path, &w, use, log)
			if err != nil {
				w.errs = append(w.errs, err)
			} else if whole {
				named = append(named, files...)
			} else {
				searched = append(searched, files...)
				strays = append(strays, s.strayPaths(path, w.others, use)...)
			}
		case info.Mode().IsRegular():
			named = append(named, file{name: path, path: path, size: info.Size(), origin: origin{glob: pattern}})
		case info.Mode()&fs.ModeNamedPipe != 0:
			w.fail(fmt.Errorf("%s is a pipe, not a regular file; %s", path, saveToFile))
		default:
			w.fail(fmt.Errorf("%s is not a regular file (%s)", path, info.Mode().Type()))
		}
	}
	named = tables.apply(named)
	findRemote(ctx, searched)
	files := append(named, s.selectGroup(tables.apply(searched), use, log)...)
	if len(files) > 0 {
		files[0].ignored = append(files[0].ignored, w.archives...)
		files[0].strays = append(files[0].strays, strays...)
	}
	return files, errors.Join(append(w.errs, tables.check(ctx, s, files, log))...)
}

const saveToFile = "rows are read several times, so save them to a file and name that"

// glob is filepath.Glob, where ** also matches any number of directories. As in a shell, a wildcard matches no hidden name.
func glob(pattern string) ([]string, error) {
	if !strings.Contains(pattern, "**") {
		paths, err := filepath.Glob(pattern)
		hidden := func(path string) int { return strings.Count("/"+filepath.Clean(path), "/.") }
		return slices.DeleteFunc(paths, func(path string) bool { return hidden(path) > hidden(pattern) }), err
	}
	for part := range strings.SplitSeq(pattern, "/") {
		if part != "**" && strings.Contains(part, "**") {
			return nil, errors.New("** must be a whole path element, as in dir/**/*.txt")
		}
	}
	return doublestar.FilepathGlob(pattern, doublestar.WithFilesOnly(), doublestar.WithNoFollow(), doublestar.WithNoHidden(), doublestar.WithFailOnIOErrors())
}

// globBase returns the directory above a pattern's first wildcard.
func globBase(pattern string) string {
	return filepath.Dir(pattern[:strings.IndexAny(pattern, "*?[")+1])
}

// isRunDir reports whether gofsdp keeps the records of a run in dir.
func isRunDir(dir string) bool {
	if _, err := os.Stat(filepath.Join(dir, "logs", "launcher.lock")); err == nil { // it precedes the record
		return true
	}
	record, _ := os.ReadFile(filepath.Join(dir, "run.json")) // it usually does not exist
	return gjson.GetBytes(record, "gofsdp.version").Exists()
}

// realPath resolves a path as far as it can, for comparing files.
func realPath(path string) string {
	if abs, err := filepath.Abs(path); err == nil {
		path = abs
	}
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

func realPaths(files []file) map[string]bool {
	set := map[string]bool{}
	for _, f := range files {
		set[realPath(f.path)] = true
	}
	return set
}

// walker collects the files below directories. Symbolic links are followed; a
// directory that is reached a second time, as in a loop of links, is passed
// over. Names that begin with a dot are passed over.
type walker struct {
	sizes map[string]int64 // of the files that are not on this machine

	ctx      context.Context
	include  []string
	skip     func(path, name string) bool
	seen     map[string]bool
	files    []file
	paths    []string // of all data files and descriptions, also those that include leaves out
	images   []string
	others   []string // that are neither included nor named like an image
	archives []file   // of rows, without an unpacked copy; see applyDescriptions
	errs     []error
}

func (w *walker) fail(err error) {
	w.errs = append(w.errs, fmt.Errorf("cannot read: %w", err))
}

func (w *walker) directory(dir string) {
	if err := w.ctx.Err(); err != nil {
		if len(w.errs) == 0 {
			w.fail(err)
		}
		return
	}
	real := realPath(dir)
	if w.seen[real] {
		return
	}
	w.seen[real] = true
	entries, err := os.ReadDir(dir)
	if err != nil {
		w.fail(err)
		return
	}
	for _, e := range entries {
		progress.Tick(w.ctx)
		if !strings.HasPrefix(e.Name(), ".") {
			w.entry(filepath.Join(dir, e.Name()), e)
		} else if e.Name() == dataset.HiddenCard {
			w.paths = append(w.paths, filepath.Join(dir, e.Name()))
		}
	}
}

func (w *walker) entry(path string, e fs.DirEntry) {
	chosen := matchesAny(w.include, e.Name())
	link := e.Type()&fs.ModeSymlink != 0
	if !e.IsDir() && dataset.IsRelevant(e.Name()) {
		w.paths = append(w.paths, path)
	}
	if !e.IsDir() && pixels.HasExtension(e.Name()) {
		w.images = append(w.images, path)
	} else if !e.IsDir() && !chosen {
		w.others = append(w.others, path)
	}
	if !chosen && !link && !e.IsDir() {
		return
	}
	info, err := os.Stat(path)
	switch {
	case err != nil && !chosen:
		// A dangling link that no pattern asked for.
	case err != nil:
		w.fail(err)
	case info.IsDir():
		if w.skip == nil || !w.skip(path, e.Name()) {
			w.directory(path)
		}
	case chosen && info.Mode().IsRegular():
		w.files = append(w.files, file{name: path, path: path, size: info.Size()})
	}
}

// listGoSource lists the .go files of Go's standard library by their paths below
// GOROOT/src: without the commands, vendored packages and test data, which are
// not the library, so that one version of Go gives one corpus on every machine.
func listGoSource(ctx context.Context) ([]file, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("%s: go env GOROOT: %w; install Go and put it on PATH, or use your own files", GoSource, err)
	}
	src := filepath.Join(strings.TrimSpace(string(out)), "src")
	w := walker{ctx: ctx, include: []string{"*.go"}, seen: map[string]bool{}}
	w.skip = func(path, name string) bool {
		return name == "testdata" || name == "vendor" || path == filepath.Join(src, "cmd")
	}
	w.directory(src)
	for i := range w.files {
		rel, err := filepath.Rel(src, w.files[i].path)
		if err != nil {
			w.fail(err)
		}
		w.files[i].name, w.files[i].knownText = filepath.ToSlash(rel), true
	}
	if err := errors.Join(w.errs...); err != nil {
		return nil, fmt.Errorf("%s: Go's source tree is incomplete: %w; install Go with its sources, or use your own files", GoSource, err)
	}
	return w.files, nil
}
