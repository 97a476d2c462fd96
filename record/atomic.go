package record

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/atomicfile"
)

// WriteFileAtomic writes data to path so that a reader, and a machine after a
// power cut, finds the old file or the new one and never a part: a temporary
// file beside it, fsync, rename, fsync of the directory. perm is as for
// os.WriteFile, but an existing file's own is not kept. An error leaves the old
// file and nothing else.
func WriteFileAtomic(path string, data []byte, perm fs.FileMode) error {
	if err := atomicfile.Write(path, data, perm); err != nil {
		return fmt.Errorf("writing %s: %w", path, explain(err))
	}
	return nil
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
