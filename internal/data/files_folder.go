package data

import (
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

// origin tells how a path selected a file. It is zero for a file that is named directly.
type origin struct {
	dir        string // the directory that was searched
	glob       string // the pattern that matched the file or dir
	described  bool   // a card or save_to_disk's files assign it to the split that is read
	otherSplit bool   // they assign it to another one, so it is not read
}

// maxDescription bounds what is read of a card or of save_to_disk's JSON files.
const maxDescription = 16 << 20

func relative(dir, path string) string {
	rel, _ := filepath.Rel(dir, path) // path is below dir
	return filepath.ToSlash(rel)
}

// applyDescriptions sorts the files that w found in dir by the cards and save_to_disk
// files there. whole reports that dir itself is such a dataset.
func (s Settings) applyDescriptions(
	dir string, w *walker, use dataset.Use, log func(string, ...any),
) (files []file, whole bool, err error) {
	files = w.files
	folder := dataset.Folder{Read: func(name string) ([]byte, error) {
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.LimitReader(f, maxDescription))
	}}
	var roots []string
	for _, p := range w.paths {
		name := relative(dir, p)
		folder.Names = append(folder.Names, name)
		if dataset.IsDescription(name) {
			roots = append(roots, strings.TrimSuffix(name, path.Base(name)))
		}
	}
	slices.Sort(folder.Names)
	slices.Sort(roots)
	var described []string // directories, whose selections name the files that they leave out
	done := "/"            // the last described directory, whose subdirectories belong to it
	for _, root := range slices.Compact(roots) {
		if strings.HasPrefix(root, done) {
			continue
		}
		base := filepath.Join(dir, root)
		selection, err := folder.Sub(root).Described(use)
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", base, err)
		}
		if selection == nil {
			continue
		}
		chosen, others := pathSet(base, selection.Files), pathSet(base, selection.Others)
		if !slices.ContainsFunc(files, func(f file) bool { return chosen[f.path] || others[f.path] }) {
			continue // data.include or data.format selects other files
		}
		done = root
		whole = root == ""
		described = append(described, root)
		var unlisted []string
		for i := range files {
			f := &files[i]
			switch name := relative(base, f.path); {
			case chosen[f.path]:
				f.described = selection.Split != "" || whole
			case !filepath.IsLocal(name), !whole && !dataset.IsTable(name):
			default:
				f.otherSplit = true
				if !others[f.path] && dataset.IsTable(name) && !isBookkeeping(name) {
					unlisted = append(unlisted, name)
				}
			}
		}
		files = slices.DeleteFunc(files, func(f file) bool { return f.otherSplit && isBookkeeping(f.path) })
		if unlisted != nil {
			selection.Warnings = append(selection.Warnings, fmt.Sprintf("ignoring %s, in no split of the dataset's default configuration; to read such files, name them directly", dataset.List(unlisted)))
		}
		logSelection(log, base, *selection)
	}
	packed := slices.DeleteFunc(dataset.PackedData(folder.Names), func(name string) bool {
		return slices.ContainsFunc(described, func(root string) bool { return strings.HasPrefix(name, root) })
	})
	if len(packed) > 0 && len(s.Include) == 0 {
		log("warning: %s: %s", dir, dataset.FormatWarning(packed))
		for _, name := range packed {
			path := filepath.Join(dir, name)
			if info, err := os.Stat(path); err == nil && dataset.NamedHeldOut(dataset.Stem(name)+".csv") == (use != dataset.Training) {
				w.archives = append(w.archives, file{name: path, path: path, size: info.Size()})
			}
		}
	}
	return files, whole, nil
}

// isBookkeeping reports whether such a file accompanies a dataset without being part of it.
func isBookkeeping(name string) bool {
	base := path.Base(name)
	return dataset.IsMetadata(base) || dataset.IsDescription(base) || isCard(base) || matchesAny([]string{"cache-*.arrow"}, base)
}

func pathSet(dir string, names []string) map[string]bool {
	set := make(map[string]bool, len(names))
	for _, name := range names {
		set[filepath.Join(dir, name)] = true
	}
	return set
}

func logSelection(log func(string, ...any), dir string, s dataset.Selection) {
	if s.Others != nil {
		log("data: reading the split %s of %s, without %s", s.Split, dir, dataset.List(s.Others))
	}
	for _, warning := range s.AllWarnings() {
		log("warning: %s: %s", dir, warning)
	}
}

// groupNames returns the sorted directories that dirOf gives files, and the files' relative
// names in each, without READMEs and licenses.
func groupNames(files []file, dirOf func(file) string) (dirs []string, names map[string][]string) {
	names = map[string][]string{}
	for _, f := range files {
		if dir := dirOf(f); dir != "" && !isCard(filepath.Base(f.path)) {
			if names[dir] == nil {
				dirs = append(dirs, dir)
			}
			names[dir] = append(names[dir], relative(dir, f.path))
		}
	}
	slices.Sort(dirs)
	return dirs, names
}

// selectSplits leaves out the files of other splits than use needs. Of a glob, it leaves
// out only the held-out files that match beside training files.
func (c *corpus) selectSplits(files []file, use dataset.Use) []file {
	leaveOut := func(other func(file) bool) {
		before := len(files)
		if files = slices.DeleteFunc(files, other); len(files) < before {
			c.Correct("only one split of a folder is read")
		}
	}
	leaveOut(func(f file) bool { return f.otherSplit })
	dirs, names := groupNames(files, func(f file) string {
		if f.described {
			return ""
		}
		return f.dir
	})
	for _, dir := range dirs {
		selection := dataset.ByName(names[dir], use, isSource)
		if len(c.settings.Include) > 0 && len(selection.Files) == len(names[dir]) {
			continue // the user chose these files
		}
		logSelection(c.log, dir, selection)
		c.noteUnassigned(files, dir, selection)
		candidates, chosen := pathSet(dir, names[dir]), pathSet(dir, selection.Files)
		leaveOut(func(f file) bool { return f.dir == dir && candidates[f.path] && !chosen[f.path] })
	}
	dirs, names = groupNames(files, func(f file) string {
		if f.glob == "" || f.described || use != dataset.Training {
			return ""
		}
		return globBase(f.glob)
	})
	for _, dir := range dirs {
		others := dataset.ByName(names[dir], use, isSource).Others
		if others == nil {
			continue
		}
		trained, heldOut := c.settings.Allows(AllowLeakedRows), pathSet(dir, others)
		c.log("warning: %s: %s", dir, dataset.GlobWarning(others, trained))
		leaveOut(func(f file) bool { return !trained && heldOut[f.path] })
	}
	return c.withoutSideTables(c.withoutCopies(files))
}

// noteUnassigned records the files of dir that a selection by name gives to no split.
func (c *corpus) noteUnassigned(files []file, dir string, s dataset.Selection) {
	if s.ByChance {
		c.Correct("a name such as strength_training marks no split by itself")
	}
	unassigned, assigned := pathSet(dir, s.Unassigned), pathSet(dir, slices.Concat(s.Files, s.Others))
	splits := slices.DeleteFunc(slices.Clone(files), func(f file) bool { return !assigned[f.path] })
	size := totalSize(splits)
	for _, f := range files {
		if unassigned[f.path] && !isUnsplitCopy(f, size) && !hasRowCountOf(f, splits, size) {
			c.ignored = append(c.ignored, f)
		}
	}
}
