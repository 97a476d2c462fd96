package record

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// Vacant returns an error where Create would refuse path because of what is
// there. It makes nothing, so it may be asked long before.
func Vacant(path string) error {
	entries, err := os.ReadDir(path)
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return IsUserLog(e.Name()) })
	switch {
	case errors.Is(err, os.ErrNotExist), err == nil && len(entries) == 0:
		return nil
	case err == nil:
		err = errTaken
	}
	return fmt.Errorf("run directory %s: %w", path, explain(err))
}

// IsUserLog reports whether a name in a run directory is one to which a shell or a scheduler sends the launcher's output.
// A run neither writes nor removes such a file.
func IsUserLog(name string) bool {
	return slices.Contains([]string{".log", ".out", ".err"}, filepath.Ext(name)) || name == "log.txt"
}

// CheckSpace returns an error where the disk that holds path, which need not
// exist yet, has fewer than bytes free.
func CheckSpace(path string, bytes int64) error {
	free, err := FreeSpace(path)
	if err != nil {
		return err
	}
	if free < bytes {
		return exit.WithCause(fmt.Errorf("run directory %s: the run will write at least %d bytes and the disk has %d free: free some space or change run.storage_path", path, bytes, free), exit.CauseDiskFull)
	}
	return nil
}

// FreeSpace returns the bytes available on the disk of path, which need not exist.
func FreeSpace(path string) (int64, error) {
	free, err := diskspace.Free(path)
	if err != nil {
		return 0, fmt.Errorf("run directory %s: free space: %w", path, err)
	}
	return free, nil
}
