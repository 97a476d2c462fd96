package safetensors

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// enoughSpace refuses a file of size bytes that dir's disk has no room for, so
// that it fails before an hour of writing and not after. Where the file system
// does not tell, writing will.
func enoughSpace(dir string, size int64) error {
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil || disk.Blocks == 0 {
		return nil
	}
	block := uint64(disk.Bsize)
	if need := (uint64(size) + block - 1) / block; need > disk.Bavail {
		return fmt.Errorf("the disk has %d MiB free and the file takes %d MiB: free some space or choose another place",
			disk.Bavail*block>>20, size>>20)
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
