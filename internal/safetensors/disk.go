package safetensors

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// enoughSpace refuses a file of size bytes that dir's disk has no room for, so
// that it fails before an hour of writing and not after. Where the file system
// does not tell, writing will.
func enoughSpace(dir string, size int64) error {
	if free, err := diskspace.Free(dir); err == nil && free < size {
		err = fmt.Errorf("the disk has %d MiB free and the file takes %d MiB: free some space or choose another place", free>>20, size>>20)
		return exit.WithCause(err, exit.CauseDiskFull)
	}
	return nil
}

// explain adds the remedy where the disk is full.
func explain(err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("%w: free some space or choose another place", err)
	}
	return err
}
