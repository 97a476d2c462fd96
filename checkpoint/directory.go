package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/atomicfile"
)

// WriteHuggingFace writes the files of [StreamHuggingFace] to a new directory,
// whose parent must exist.
//
// The directory appears atomically: the files are written and synced in a hidden
// sibling directory, which is then renamed. A killed process can leave that one
// behind; it is safe to delete.
func WriteHuggingFace(dir string, x Export) error {
	dir = filepath.Clean(dir)
	if _, err := os.Lstat(dir); err == nil {
		return fmt.Errorf("writing the model: %s exists already; choose another directory or remove it", dir)
	}
	err := atomicfile.WriteFiles(dir, func(create func(string) (io.WriteCloser, error)) error { return StreamHuggingFace(create, x) })
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		err = fmt.Errorf("%w; free some space or choose another directory", err)
	}
	if err != nil {
		return fmt.Errorf("writing the model to %s: %w", dir, err)
	}
	return nil
}
