package runner

import (
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// withWriteback returns a writer that starts the disk on each block at once. Otherwise the
// disk would be idle until the final fsync.
func withWriteback(f *os.File) io.Writer { return &writebackFile{file: f} }

type writebackFile struct {
	file             *os.File
	written, started int64
}

func (w *writebackFile) Write(p []byte) (int, error) {
	const block = 8 << 20
	n, err := w.file.Write(p)
	for w.written += int64(n); w.started+block <= w.written; w.started += block {
		_ = unix.SyncFileRange(int(w.file.Fd()), w.started, block, unix.SYNC_FILE_RANGE_WRITE) // fsync reports errors
	}
	return n, err
}
