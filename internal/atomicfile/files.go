package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// WriteFiles is WriteDir for a function that creates its files by base name. Closing a
// file syncs it.
func WriteFiles(path string, fill func(create func(name string) (io.WriteCloser, error)) error) error {
	return WriteDir(path, func(dir string) error {
		return fill(func(name string) (io.WriteCloser, error) {
			f, err := os.Create(filepath.Join(dir, name))
			return syncedFile{f}, err
		})
	})
}

type syncedFile struct{ *os.File }

func (f syncedFile) Close() error { return errors.Join(f.Sync(), f.File.Close()) }
