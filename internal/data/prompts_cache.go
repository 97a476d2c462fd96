package data

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/version"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/promptfile"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// storedPrompts is an open prompt file. It has every usable row, before the split and the limits on
// length, so it serves all values of those settings.
type storedPrompts struct {
	*promptfile.File
	notes promptNotes
	key   [32]byte // zero if the rows are in memory, and not in the cache
}

// promptNotes are what reading the rows reveals besides the prompts, so that a cache hit reports the same.
type promptNotes struct {
	Files         []promptFileInfo
	Rows, Skipped int
	Account       rowcount.Counts // of all rows, before the stored ones are divided
	Log           []string
	Images        imageFiles
	Requests      chat.RequestSummary
	Classes       rowClasses // by stored row

	OtherSplit, BadPrompt bitset.Set // see rowFlaws

	SkippedImages      bool // see ImageTable.skippedImages
	HasChats, HasPlain bool
	HasMarkup          bool // a prompt is in the chat template's markup
	HasPrefill         bool // see Settings.AssistantPrefill
	HasCoordinates     bool // see coordinatesCorrection
	HasRendered        bool // a row's prompt was already rendered
	HasTextAnswer      bool // see chat.TextAnswerCorrection
	// Prompts by their thinking mode: the run's, or the one that their row sets.
	RunModes, RowModes map[chat.Thinking]int
}

type promptFileInfo struct {
	Validation bool
	Source     int // index into Settings.Sources, or -1

	MixesSplits bool // see split.findMixedSplits
}

func (c cache) promptsPath(key [32]byte) string {
	return filepath.Join(c.dir, fmt.Sprintf("%x.prompts", key))
}

// prompts opens the prompt file of a corpus, or reads the rows to make it. found reports that it was there.
// Of several processes that want the same file, one makes it while the others wait.
func (c cache) prompts(ctx context.Context, docs *corpus, t *tokenizer.Tokenizer, tokenizerDigest [32]byte) (
	p *storedPrompts, found bool, err error,
) {
	before := statFiles(docs.files)
	key, err := promptCacheKey(ctx, docs, tokenizerDigest)
	if err != nil {
		return nil, false, err
	}
	if p = c.reusePrompts(ctx, docs, key, c.log); p != nil {
		return p, true, nil
	}
	unlock, err := c.lock(ctx, c.promptsPath(key))
	if err != nil {
		return c.promptsInMemory(ctx, docs, t, err)
	}
	defer unlock()
	if p = c.reusePrompts(ctx, docs, key, orDiscard(nil)); p != nil { // another process has made it
		return p, true, nil
	}
	var rowsErr error
	err = atomicfile.WriteShared(c.promptsPath(key), 0o644, func(f *os.File) error {
		out := &trackedWriter{Writer: f}
		err := writePrompts(ctx, docs, t, key, out)
		if err == nil {
			err = checkUnchanged(docs.files, before)
		}
		if !out.failed {
			rowsErr = err
		}
		return err
	})
	if rowsErr != nil {
		return nil, false, rowsErr
	}
	if err == nil {
		p, err = c.openPrompts(ctx, key)
	}
	if err != nil {
		return c.promptsInMemory(ctx, docs, t, err)
	}
	return p, false, nil
}

// trackedWriter tells a failure of the disk from one of the rows.
type trackedWriter struct {
	io.Writer
	failed bool
}

func (w *trackedWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	w.failed = w.failed || err != nil
	return n, err
}

// promptsInMemory is cache.prompts for a cache that is read-only or full.
func (c cache) promptsInMemory(ctx context.Context, docs *corpus, t *tokenizer.Tokenizer, cause error) (*storedPrompts, bool, error) {
	if err := context.Cause(ctx); err != nil {
		return nil, false, err
	}
	c.log("warning: each rank reads all prompts into its own memory, because they cannot be cached: %v", cause)
	var content bytes.Buffer
	if err := writePrompts(ctx, docs, t, [32]byte{}, &content); err != nil {
		return nil, false, err
	}
	file, err := promptfile.Parse(ctx, content.Bytes(), [32]byte{})
	if err != nil {
		return nil, false, err
	}
	p := &storedPrompts{File: file}
	return p, false, json.Unmarshal(file.Notes, &p.notes)
}

func (c cache) openPrompts(ctx context.Context, key [32]byte) (*storedPrompts, error) {
	file, err := promptfile.Open(ctx, c.promptsPath(key), key)
	if err != nil {
		return nil, err
	}
	p := &storedPrompts{File: file, key: key}
	if err := json.Unmarshal(file.Notes, &p.notes); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", c.promptsPath(key), promptfile.ErrDamaged, err)
	}
	return p, nil
}

// reusePrompts opens a cached file and logs what reading its rows logged. It returns nil if the file has to be made.
func (c cache) reusePrompts(ctx context.Context, docs *corpus, key [32]byte, logDamage func(string, ...any)) *storedPrompts {
	p, err := c.openPrompts(ctx, key)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			logDamage("%v; rebuilding it", err)
		}
		return nil
	}
	if !docs.images.canReuse(p.notes.SkippedImages) || !p.notes.Images.areCurrent(ctx, docs.images) {
		return nil
	}
	for _, line := range p.notes.Log {
		docs.log("%s", line)
	}
	return p
}

// promptCacheKey hashes all that a prompt file depends on, except the image files that its rows name. It
// reads the bytes of the data files, but decodes no row.
func promptCacheKey(ctx context.Context, c *corpus, tokenizerDigest [32]byte) (key [32]byte, _ error) {
	s := c.settings
	sources, _ := json.Marshal(s.Sources) // they hold pointers; cannot fail
	if s.Limit == 0 && !slices.ContainsFunc(s.Sources, func(source Source) bool { return source.Limit > 0 }) {
		s.Seed = 0
	}
	s.Sources, s.CacheDir = nil, ""
	s.Holdout, s.HoldoutBy = 0, ""
	s.SequenceLength, s.CompletionLength, s.PromptLength = 0, 0, 0
	s.LongRows, s.SharePrefixes = "", false

	h := sha256.New()
	fmt.Fprintf(h, "gofsdp prompt file\n%s\n%x\n%#v\n%s\n", programIdentity(), tokenizerDigest, s, sources)
	if template, err := c.ChatTemplate(); err == nil {
		fmt.Fprintln(h, template.CacheKey())
	} else {
		fmt.Fprintln(h, err)
	}
	if c.images != nil {
		processor, err := c.images.processor()
		fmt.Fprintln(h, processor, err, c.images.pixelBoxes, c.images.timing())
	}
	for _, f := range c.files {
		fmt.Fprintf(h, "%q %q %q %d %v %v %#v\n", f.name, f.path, f.imageDir, f.size, f.validation, f.source.prefix(), f.origin)
		if f.scale > 0 {
			fmt.Fprintln(h, statFile(f.path), f.parts, f.scale)
		} else if s.MaxBytes > 0 && f.size > s.MaxBytes && !f.validation { // hashing it could take far longer than reading the rows
			fmt.Fprintln(h, statFile(f.path))
		} else {
			fmt.Fprintln(h, copyFile(ctx, h, f.path)) // reading the rows reports an error
		}
	}
	return [32]byte(h.Sum(nil)), context.Cause(ctx)
}

// programIdentity is a part of the key because the key is made from undecoded bytes, which another
// release may read differently. A build that has no commit of its own is identified by its executable.
var programIdentity = sync.OnceValue(func() string {
	info, _ := debug.ReadBuildInfo()
	if build := version.Recorded(info); !build.Modified && build.Version+build.Commit != "" {
		return build.Version + " " + build.Commit
	}
	executable, _ := os.Executable()
	return statFile(executable)
})

func copyFile(ctx context.Context, w io.Writer, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for ctx.Err() == nil {
		progress.Tick(ctx)
		if _, err := io.CopyN(w, f, 16<<20); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// statFile returns a file's size and modification time.
func statFile(path string) string {
	info, err := os.Stat(path)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(info.Size(), info.ModTime().UnixNano())
}

func statFiles(files []file) (stats []string) {
	for _, f := range files {
		stats = append(stats, statFile(f.path))
	}
	return stats
}

// checkUnchanged keeps rows from being stored under the key of other bytes.
func checkUnchanged(files []file, before []string) error {
	for i, f := range files {
		if statFile(f.path) != before[i] {
			return f.blame(fmt.Errorf("%s changed while it was read; start again when nothing writes to it", f.path))
		}
	}
	return nil
}

// imageReference is the path of an image as a row gives it.
type imageReference struct {
	Root        imageref.Root
	Name        string
	IsVideoFile bool
}

// imageFiles describes the images of a prompt file.
type imageFiles struct {
	Table      []Image
	References []imageReference // also of the rows that were skipped
	Digest     [32]byte         // of what the references led to
}

// describeFiles returns what a cache entry stores about its images: t's table, the paths that the rows name, and
// a digest of those files, by which a later run detects changes. t may be nil.
func (t *ImageTable) describeFiles(ctx context.Context, references []imageReference) imageFiles {
	files := imageFiles{References: references, Digest: t.digestFiles(ctx, references)}
	for _, f := range t.all() {
		files.Table = append(files.Table, f.Image)
	}
	return files
}

func (t *ImageTable) digestFiles(ctx context.Context, references []imageReference) [32]byte {
	h := sha256.New()
	for _, reference := range references {
		progress.Tick(ctx)
		var hash [sha256.Size]byte
		path, err := reference.Root.Resolve(reference.Name)
		if err == nil {
			hash, err = t.hashFile(ctx, path, reference.IsVideoFile)
		}
		if err != nil {
			fmt.Fprintln(h, err)
		} else {
			fmt.Fprintf(h, "%q %x\n", path, hash)
		}
	}
	return [32]byte(h.Sum(nil))
}

// areCurrent reports whether the references lead to the same images as before, and the cache still has its
// copies of the embedded ones. It opens the files in t.
func (f imageFiles) areCurrent(ctx context.Context, t *ImageTable) bool {
	isMissing := func(m Image) bool {
		_, err := os.Stat(m.Path)
		return err != nil
	}
	return t.digestFiles(ctx, f.References) == f.Digest && !slices.ContainsFunc(f.Table, isMissing)
}

// newTable returns the table that reading the rows made.
func (f imageFiles) newTable(s Settings) *ImageTable {
	t := NewImageTable(s)
	for _, image := range f.Table {
		entry := &imageFile{Image: image}
		t.byHash[image.Hash] = entry
		t.numbered = append(t.numbered, entry)
	}
	return t
}
