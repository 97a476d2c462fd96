package fetch

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
)

const (
	blockSize        = 64 << 10
	maxRequestBlocks = 64
)

// blockCache reads a remote file in blocks, and keeps them on disk, so that all passes and commands fetch
// a sample once. Its errors are *fs.PathError, like those of a local file.
type blockCache struct {
	remoteFile
	dir string

	mu sync.Mutex
}

// ReadAt needs a range within the file, as an io.SectionReader gives it.
func (c *blockCache) ReadAt(p []byte, offset int64) (n int, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := (offset + int64(len(p)) - 1) / blockSize
	for n < len(p) {
		at := offset + int64(n)
		first := at / blockSize
		content, err := os.ReadFile(c.path(first))
		if err != nil || int64(len(content)) != min(blockSize, c.size-first*blockSize) {
			if content, err = c.fetch(first, min(last, first+maxRequestBlocks-1)); err != nil {
				return n, &fs.PathError{Op: "read", Path: c.name, Err: err}
			}
		}
		n += copy(p[n:], content[at%blockSize:])
	}
	return n, nil
}

func (c *blockCache) path(block int64) string {
	return filepath.Join(c.dir, strconv.FormatInt(block, 10))
}

// fetch requests consecutive blocks. Storing them may fail: a block that is missing or short is fetched again.
func (c *blockCache) fetch(first, last int64) ([]byte, error) {
	content := make([]byte, min((last+1)*blockSize, c.size)-first*blockSize)
	if n, err := c.reader.ReadAt(content, first*blockSize); n < len(content) {
		return nil, err
	}
	_ = os.MkdirAll(c.dir, 0o777)
	for block := range slices.Chunk(content, blockSize) {
		_ = os.WriteFile(c.path(first), block, 0o666)
		first++
	}
	return content, nil
}
