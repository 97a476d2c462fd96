package runner

import (
	"context"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/internal/trainstate"
)

// Shards pass through a small window of the page cache. Allocating gigabytes of it can
// take longer than the I/O, and counts against a pod's memory.
const (
	cacheBlock  = 8 << 20
	cacheWindow = 8 * cacheBlock
)

// shardWriter keeps the disk busy from the first block on. The caller still syncs the file.
type shardWriter struct {
	file             *os.File
	written, started int64
}

func (w *shardWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	for w.written += int64(n); err == nil && w.started+cacheBlock <= w.written; w.started += cacheBlock {
		err = writeBack(w.file, w.started, cacheBlock, false)
		if old := w.started - cacheWindow; err == nil && old >= 0 {
			err = writeBack(w.file, old, cacheBlock, true)
			dropCache(w.file, old, cacheBlock)
		}
	}
	return n, err
}

// shardReader reads a checkpoint in a directory. Its files stay open, which preserves the
// kernel's readahead.
type shardReader struct {
	dir       string
	keepCache bool // other ranks read the same ranges
	files     map[string]*os.File
}

func openShards(ctx context.Context, dir string, keepCache bool) (readAt trainstate.ReadAt, done func()) {
	if store.IsURI(dir) {
		return trainstate.InDir(ctx, dir), func() {}
	}
	r := &shardReader{dir, keepCache, map[string]*os.File{}}
	return r.readAt, r.close
}

func (r *shardReader) readAt(name string, offset int64, dst []byte) (err error) {
	if r.files[name] == nil {
		if r.files[name], err = os.Open(filepath.Join(r.dir, name)); err != nil {
			return err
		}
	}
	n, err := r.files[name].ReadAt(dst, offset)
	if start := offset / cacheBlock * cacheBlock; !r.keepCache && offset+int64(n) >= start+cacheBlock {
		dropCache(r.files[name], start, cacheBlock)
	}
	return err
}

func (r *shardReader) close() {
	for _, f := range r.files {
		f.Close()
	}
}
