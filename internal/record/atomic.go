package record

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// WriteFileAtomic writes data to path so that a reader, and a machine after a
// power cut, finds the old file or the new one and never a part: a temporary
// file beside it, fsync, rename, fsync of the directory. perm is as for
// os.WriteFile, and also limits the permissions that an existing file keeps. An
// error leaves the old file and nothing else.
func WriteFileAtomic(path string, data []byte, perm fs.FileMode) error {
	return writeError(path, atomicfile.Write(path, data, perm))
}

// appendFile is a file that grows by whole entries, so that a reader never sees part of one.
type appendFile struct {
	file *os.File
	size int64 // of the whole entries
}

// createNew creates a file that must not exist, and removes it again if begin fails.
func createNew[T any](path string, begin func(*os.File) (*T, error)) (*T, error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if err != nil {
		return nil, writeError(path, err)
	}
	writer, err := begin(file)
	if err != nil {
		return nil, errors.Join(err, file.Close(), os.Remove(path))
	}
	return writer, nil
}

// write adds an entry. After a failure, nothing of it stays.
func (f *appendFile) write(entry []byte) error {
	if _, err := f.file.WriteAt(entry, f.size); err != nil {
		f.file.Truncate(f.size) // best effort: the write's error matters more
		return writeError(f.file.Name(), err)
	}
	f.size += int64(len(entry))
	return nil
}

// Close makes the file durable and closes it.
func (f *appendFile) Close() error {
	return writeError(f.file.Name(), errors.Join(f.file.Sync(), f.file.Close()))
}

// writeError adds the file's path and the remedy to err, which may be nil.
func writeError(path string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("writing %s: %w", path, explain(err))
}

// explain adds the remedy to what a user can do something about.
func explain(err error) error {
	switch {
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return fmt.Errorf("%w: free some space or choose another directory", err)
	case errors.Is(err, os.ErrPermission), errors.Is(err, unix.EROFS), errors.Is(err, unix.ENOTDIR):
		return fmt.Errorf("%w: choose a writable directory", err)
	}
	return err
}
