package runner

import (
	"bytes"
	"io"
	"path/filepath"
	"testing"
)

func TestShardLargerThanCacheWindow(t *testing.T) {
	const size = 3<<20 + 1
	dir, blocks := t.TempDir(), (cacheWindow+3*cacheBlock)/size
	block := func(i int) []byte { return bytes.Repeat([]byte{byte(i + 1)}, size) }
	must(t, storeFile(filepath.Join(dir, "shard"), func(w io.Writer) (err error) {
		for i := 0; i < blocks && err == nil; i++ {
			_, err = w.Write(block(i))
		}
		return err
	}))
	readAt, done := openShards(t.Context(), dir, false)
	defer done()
	got := make([]byte, size)
	for i := range blocks {
		if err := readAt("shard", int64(i)*size, got); err != nil || !bytes.Equal(got, block(i)) {
			t.Fatalf("block %d differs (%v)", i, err)
		}
	}
}
