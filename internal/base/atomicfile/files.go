package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

// WriteNewDir is WriteDir for a function that creates its files by base name; closing a
// file syncs it. path may be an empty directory. Errors are for users, and call the directory's content what.
func WriteNewDir(what, path string, fill func(create func(name string) (io.WriteCloser, error)) error) error {
	path = filepath.Clean(path)
	write := WriteDir
	if entries, err := os.ReadDir(path); err == nil && len(entries) == 0 {
		write = fillEmptyDir
	} else if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("writing %s: %s exists already; choose another directory or remove it", what, path)
	}
	err := write(path, func(dir string) error {
		return fill(func(name string) (io.WriteCloser, error) {
			f, err := os.Create(filepath.Join(dir, name))
			return syncedFile{f}, err
		})
	})
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		err = fmt.Errorf("%w; free some space or choose another directory", err)
	}
	if err != nil {
		return fmt.Errorf("writing %s to %s: %w", what, path, err)
	}
	return nil
}

// fillEmptyDir is WriteDir for a directory that cannot be replaced, since it may be a mount point or a link.
func fillEmptyDir(path string, fill func(dir string) error) error {
	staged := filepath.Join(path, ".staged")
	if err := WriteDir(staged, fill); err != nil {
		return err
	}
	entries, err := os.ReadDir(staged)
	for _, e := range entries {
		err = errors.Join(err, os.Rename(filepath.Join(staged, e.Name()), filepath.Join(path, e.Name())))
	}
	return errors.Join(err, os.Remove(staged), SyncDir(path))
}

type syncedFile struct{ *os.File }

func (f syncedFile) Close() error { return errors.Join(f.Sync(), f.File.Close()) }
