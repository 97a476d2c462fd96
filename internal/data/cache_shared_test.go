package data

import (
	"os"
	"path/filepath"
	"testing"
)

// Removing the lock file lets a second writer in, as a node-local flock does.
func TestCacheWithNodeLocalLocks(t *testing.T) {
	c, err := newCache(t.TempDir(), nil)
	must(t, err)
	path := filepath.Join(c.dir, "file")
	write := func(meanwhile func()) {
		unlock, err := c.lock(t.Context(), path)
		must(t, err)
		defer unlock()
		must(t, c.create(path, func(f *os.File) error {
			meanwhile()
			_, err := f.WriteString("tokens")
			return err
		}))
	}
	write(func() {
		must(t, os.Remove(path+".lock"))
		write(func() {})
	})
	if got, err := os.ReadFile(path); string(got) != "tokens" || len(cacheFiles(t, c.dir)) != 1 {
		t.Errorf("the cache holds %q with %q (%v)", cacheFiles(t, c.dir), got, err)
	}
}
