// Package atomicfile writes files and directories so that readers see either the
// old content or the complete new content, also after a crash or power loss.
//
// Content is written under a hidden temporary name in the destination's
// directory, synced and renamed. A killed process can leave the temporary
// behind; nothing reads it and it is safe to delete.
package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
)

// Write replaces the file at path with data. A new file has mode perm (before
// umask). A replaced file keeps those of its permissions that perm has.
func Write(path string, data []byte, perm fs.FileMode) error {
	return WriteFunc(path, perm, Content(data))
}

// WriteFunc is like Write, with the content produced by fill, which must not
// close the file. If fill fails or panics, path is left unchanged.
func WriteFunc(path string, perm fs.FileMode, fill func(*os.File) error) error {
	old, err := os.Lstat(path)
	replaces := err == nil && old.Mode().IsRegular()
	if replaces {
		perm &= old.Mode().Perm()
	}
	return writeTemp(path, perm, fill, func(temp string) error {
		if replaces {
			_ = os.Chmod(temp, perm) // undoes the umask; some file systems have no modes
		}
		return rename(temp, path)
	})
}

// writeTemp fills and syncs a temporary file for path, and removes it unless commit has renamed it.
func writeTemp(path string, perm fs.FileMode, fill func(*os.File) error, commit func(temp string) error) error {
	f, err := CreateTemp(path, perm)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // no effect after the rename
	defer f.Close()
	if err := fill(f); err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return commit(f.Name())
}

// WriteDir calls fill with a new directory and then renames that directory to
// path, which must not exist. fill must sync the files that it writes. If fill
// fails or panics, nothing is left behind.
func WriteDir(path string, fill func(dir string) error) error {
	dir := tempName(path)
	if err := os.Mkdir(dir, 0o777); err != nil {
		return err
	}
	defer os.RemoveAll(dir) // no effect after the rename
	if err := fill(dir); err != nil {
		return err
	}
	if err := SyncDir(dir); err != nil {
		return err
	}
	return rename(dir, path)
}

// CreateTemp creates a temporary file for path, open for reading and writing.
// The caller syncs and renames it, then calls SyncDir.
func CreateTemp(path string, perm fs.FileMode) (*os.File, error) {
	for {
		f, err := os.OpenFile(tempName(path), os.O_RDWR|os.O_CREATE|os.O_EXCL, perm)
		if !errors.Is(err, fs.ErrExist) {
			return f, err
		}
	}
}

// SyncDir makes renames inside dir durable. It succeeds on file systems that
// cannot sync a directory, since they offer no alternative.
func SyncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Sync(); !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOTSUP) {
		return err
	}
	return nil
}

func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

func tempPrefix(path string) string { return "." + filepath.Base(path) + ".partial-" }

func tempName(path string) string {
	return filepath.Join(filepath.Dir(path), fmt.Sprintf("%s%08x", tempPrefix(path), rand.Uint32()))
}
