package runner

import (
	"os"

	"golang.org/x/sys/unix"
)

// writeBack starts writing a range of f to disk, and optionally waits for it. Waiting
// consumes the file's write error, which a later fsync would not report again.
func writeBack(f *os.File, offset, n int64, wait bool) error {
	flags := unix.SYNC_FILE_RANGE_WRITE
	if wait {
		flags |= unix.SYNC_FILE_RANGE_WAIT_BEFORE | unix.SYNC_FILE_RANGE_WAIT_AFTER
	}
	switch err := unix.SyncFileRange(int(f.Fd()), offset, n, flags); err {
	case nil, unix.ENOSYS, unix.EOPNOTSUPP, unix.EINVAL, unix.EINTR: // left to fsync
		return nil
	default:
		return &os.PathError{Op: "write", Path: f.Name(), Err: err}
	}
}

func dropCache(f *os.File, offset, n int64) {
	_ = unix.Fadvise(int(f.Fd()), offset, n, unix.FADV_DONTNEED) // only advice
}
