package results

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// minCachedSize is the size from which a file's digest is cached. A run only appends to
// such files or replaces them by a rename, so their metadata identifies their content.
const minCachedSize = 4 << 20

// digestCache hashes each large file once. Hashing continues when a connection breaks, and the
// result is also stored in the temporary directory, for the server of a later fetch.
type digestCache struct {
	tasks sync.Map // *digestTask by the path of its stored result
}

// digestTask computes a SHA-256 in the background. digest and err are valid once done is closed.
type digestTask struct {
	hashed atomic.Int64 // bytes so far
	done   chan struct{}
	digest string
	err    error
}

// start returns the task that hashes the first size bytes of f. It takes ownership of f.
func (c *digestCache) start(f *os.File, size int64) *digestTask {
	task := &digestTask{done: make(chan struct{})}
	info, err := f.Stat()
	if err != nil || size < minCachedSize {
		defer f.Close()
		task.hash(f, size)
		close(task.done)
		return task
	}
	identity := fmt.Appendln(nil, f.Name(), size, info.Size(), info.ModTime().UnixNano(), info.Sys().(*syscall.Stat_t).Ino)
	path := filepath.Join(os.TempDir(), fmt.Sprintf("gofsdp-digest-%x", sha256.Sum256(identity)))
	if earlier, ok := c.tasks.LoadOrStore(path, task); ok {
		f.Close()
		return earlier.(*digestTask)
	}
	go func() {
		defer close(task.done)
		defer f.Close()
		if stored, _ := os.ReadFile(path); len(stored) == 2*sha256.Size {
			task.digest = string(stored)
			return
		}
		task.hash(f, size)
		if task.err != nil {
			c.tasks.Delete(path)
		} else {
			_ = atomicfile.Write(path, []byte(task.digest), 0o600) // a full disk must not fail the fetch
		}
	}()
	return task
}

func (t *digestTask) hash(f *os.File, size int64) {
	const block = 1 << 20
	h, content := sha256.New(), io.NewSectionReader(f, 0, size)
	for n := int64(block); n == block && t.err == nil; t.hashed.Add(n) {
		n, t.err = io.Copy(h, io.LimitReader(content, block))
	}
	t.digest = fmt.Sprintf("%x", h.Sum(nil))
}
