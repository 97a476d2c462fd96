package bundle

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

// Status says whether a path of the working directory is in the bundle, or why not.
type Status int

const (
	Included Status = iota
	Excluded        // by Options.Exclude
	Omitted         // by Options.Omit, or as the binary or a link cycle
	Hidden          // and named by neither Options.Only nor Options.Include
	Ignored         // by Git's rules or a .rayignore
	DeadLink
	Special // a pipe, socket or device
)

// walker adds the files of a working directory to a bundle. It follows symbolic links,
// because their targets do not exist on the cluster.
type walker struct {
	bundle     *Bundle
	root       string
	exclusions []*exclusion
	omit       []fs.FileInfo
	needs      func(name string) bool // may be nil
	followsGit bool
	ignored    ignoreRules
}

func (b *Bundle) addWorkingDir(o Options, exclusions []*exclusion) error {
	root, err := os.Stat(o.WorkingDir)
	if err != nil {
		return err
	}
	if !root.IsDir() {
		return fmt.Errorf("%s is not a directory", o.WorkingDir)
	}
	w := walker{bundle: b, root: o.WorkingDir, exclusions: exclusions}
	for _, name := range o.Omit {
		if info := stat(o.WorkingDir, name); info != nil {
			w.omit = append(w.omit, info)
		}
	}
	if o.Only == nil || slices.Contains(b.named, ".") {
		whole := w
		whole.followsGit = true
		real, err := w.realPath(".")
		if err != nil {
			return err
		}
		if whole.ignored.git, err = repositoryRules(real); err != nil {
			return err
		}
		if err := whole.addDir(".", []fs.FileInfo{root}); err != nil {
			return err
		}
	}
	if err := w.addNamed(b.named, nil); err != nil {
		return err
	}
	w.needs = o.Needs
	if slices.Contains(o.Only, ".") {
		if err := w.addDir(".", []fs.FileInfo{root}); err != nil {
			return err
		}
	}
	return w.addNamed(o.Only, o.Matched)
}

func (w *walker) addNamed(names []string, matched map[string]string) error {
	for _, name := range names {
		if !fs.ValidPath(name) {
			return fmt.Errorf("%q is not a path inside %s", name, w.root)
		}
		if name == "." || w.parentExcluded(name) {
			continue
		}
		if dir, ok := matched[name]; ok && w.leadsToHidden(dir, name) {
			w.skip(name, Hidden)
		} else if err := w.add(name, nil); err != nil {
			return err
		}
	}
	return nil
}

// stat follows links, and returns nil after any error. name is absolute or relative to dir.
func stat(dir, name string) fs.FileInfo {
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil
	}
	return info
}

func (w *walker) addDir(dir string, parents []fs.FileInfo) error {
	entries, err := os.ReadDir(filepath.Join(w.root, dir))
	if err != nil {
		return err
	}
	if w.followsGit {
		if err := w.ignored.read(w.root, dir); err != nil {
			return err
		}
	}
	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		isLink := entry.Type()&fs.ModeSymlink != 0
		if IsHidden(entry.Name()) && entry.Name() != dataset.HiddenCard || isLink && w.leadsToHidden(dir, name) {
			w.skip(name, Hidden)
		} else if w.isIgnored(name) || isLink && w.isIgnored(w.target(name)) {
			w.skip(name, Ignored)
		} else if err := w.add(name, parents); err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) skip(name string, reason Status) {
	if _, has := w.bundle.files[name]; has || slices.Contains(w.bundle.named, name) {
		return
	}
	w.bundle.skipped[name] = reason
	if w.excluded(name, stat(w.root, name)) {
		w.bundle.skipped[name] = Excluded
	}
}

func (w *walker) isIgnored(name string) bool {
	if len(w.ignored.git)+len(w.ignored.ray) == 0 || !filepath.IsLocal(name) {
		return false
	}
	info := stat(w.root, name)
	isDir := info != nil && info.IsDir()
	return isIgnored(w.ignored.git, name, isDir) || isIgnored(w.ignored.ray, name, isDir)
}

// IsHidden reports whether an element of a clean, slash-separated path starts with a dot.
func IsHidden(name string) bool { return name != "." && strings.Contains("/"+name, "/.") }

// realPath returns the absolute path of an entry, without links.
func (w *walker) realPath(name string) (string, error) {
	absolute, err := filepath.Abs(filepath.Join(w.root, name))
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(absolute)
}

// target returns where a link finally leads, relative to the root, or "" if it is dead.
func (w *walker) target(link string) string {
	root, _ := w.realPath(".") // it is being read
	real, _ := w.realPath(link)
	name, _ := filepath.Rel(root, real)
	return filepath.ToSlash(name)
}

// leadsToHidden reports whether an entry finally leads through a hidden name, beyond those of the directory dir. The Hub's
// downloads, git-annex and DVC keep ordinary files in hidden stores. A job may also read its inputs from other caches.
func (w *walker) leadsToHidden(dir, link string) bool {
	const store, hub = "/store/", "/.cache/huggingface/" // which has the token too
	stores := []string{hub + "hub/", store, hub + "datasets/", store, hub, hub, "/.git/annex/", store, "/.dvc/cache/", store}
	if real, _ := w.realPath(link); w.needs != nil && filepath.Base(real) != ".cache" {
		stores = append(stores, "/.cache/", store)
	}
	resolve := func(name string) (string, error) {
		real, err := w.realPath(name)
		return strings.NewReplacer(stores...).Replace(filepath.ToSlash(real) + "/"), err
	}
	from, _ := resolve(dir) // the entry is in it
	target, err := resolve(link)
	if err != nil { // add reports a dead link
		return false
	}
	way, _ := filepath.Rel(from, target) // both are absolute
	return slices.ContainsFunc(strings.Split(filepath.ToSlash(way), "/"), func(element string) bool {
		return element != ".." && IsHidden(element)
	})
}

// add adds a file or directory. parents are the directories being walked, and are nil
// for an entry of Options.Only or Options.Include.
func (w *walker) add(name string, parents []fs.FileInfo) error {
	local := filepath.Join(w.root, name)
	info, err := os.Stat(local)
	same := func(other fs.FileInfo) bool { return os.SameFile(info, other) }
	delete(w.bundle.skipped, name)
	switch {
	case w.excluded(name, info):
		w.bundle.skipped[name] = Excluded
	case err != nil:
		if _, notLink := os.Readlink(local); notLink == nil {
			w.bundle.skipped[name] = DeadLink
		} else if !os.IsNotExist(err) { // a temporary file may vanish during the walk
			return err
		}
	case parents != nil && (slices.ContainsFunc(w.omit, same) || slices.ContainsFunc(parents, same)):
		w.bundle.skipped[name] = Omitted
	case parents != nil && !info.IsDir() && w.needs != nil && !w.needs(name):
	case !utf8.ValidString(name):
		return fmt.Errorf("the name %q is not valid UTF-8, so Ray would change it; rename the file", local)
	case info.IsDir():
		return w.addDir(name, append(parents, info))
	case info.Mode().IsRegular():
		f := file{path: local, size: info.Size(), mode: 0o644}
		if info.Mode()&0o100 != 0 {
			f.mode = 0o755
		}
		w.bundle.files[name] = f
	default:
		w.bundle.skipped[name] = Special
	}
	return nil
}

func (w *walker) excluded(name string, info fs.FileInfo) (excluded bool) {
	for _, e := range w.exclusions {
		if e.matches(name, info) {
			e.used, excluded = true, true
		}
	}
	return excluded
}

func (w *walker) parentExcluded(name string) bool {
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if w.excluded(dir, stat(w.root, dir)) {
			w.bundle.skipped[dir] = Excluded
			return true
		}
	}
	return false
}

// Below returns the status of every file at or below the clean, slash-separated name,
// by its full name. A directory that was left out is one entry, even if it is above name.
func (b *Bundle) Below(name string) map[string]Status {
	if _, ok := b.files[name]; ok {
		return map[string]Status{name: Included}
	}
	found := map[string]Status{}
	for have := range b.files {
		if within(have, name) {
			found[have] = Included
		}
	}
	for have, status := range b.skipped {
		if within(have, name) || within(name, have) && !b.Contains(name) {
			found[have] = status
		}
	}
	return found
}

func within(name, dir string) bool {
	rest, ok := strings.CutPrefix(name, dir)
	return dir == "." || ok && (rest == "" || rest[0] == '/')
}
