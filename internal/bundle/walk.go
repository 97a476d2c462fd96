package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"unicode/utf8"
)

func (b *Bundle) addWorkingDir(dir string, exclude []string) error {
	root, err := os.Stat(dir)
	if err != nil {
		return err
	}
	if !root.IsDir() {
		return fmt.Errorf("%s is not a directory", dir)
	}
	skip := []fs.FileInfo{root}
	for _, path := range exclude {
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		if info, err := os.Stat(path); err == nil {
			skip = append(skip, info)
		}
	}
	return b.addDir(dir, "", skip)
}

// addDir adds the regular files below dir. It follows symbolic links, because
// their targets do not exist on the cluster. skip holds the excluded files and,
// to break link cycles, the directories being walked.
func (b *Bundle) addDir(dir, prefix string, skip []fs.FileInfo) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		path, name := filepath.Join(dir, entry.Name()), prefix+entry.Name()
		info, err := os.Stat(path)
		switch {
		case entry.Name() == ".git":
		case errors.Is(err, fs.ErrNotExist): // a dangling link, such as an editor's lock
		case err != nil:
			return err
		case slices.ContainsFunc(skip, func(s fs.FileInfo) bool { return os.SameFile(s, info) }):
		case !utf8.ValidString(name):
			return fmt.Errorf("the name %q is not valid UTF-8, so Ray would change it; rename the file", path)
		case info.IsDir():
			if err := b.addDir(path, name+"/", append(skip, info)); err != nil {
				return err
			}
		case info.Mode().IsRegular():
			f := file{path: path, size: info.Size(), mode: 0o644}
			if info.Mode()&0o100 != 0 {
				f.mode = 0o755
			}
			b.files[name] = f
		}
	}
	return nil
}
