package results

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

func TestDigestCacheHashesEachFileOnce(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	content := randomText(minCachedSize + 1)
	dir, remote := serve(t, map[string]string{"weights": content})
	digest := func(cache *digestCache, want string) *digestTask {
		t.Helper()
		f, err := os.OpenInRoot(dir, "weights")
		check(t, err)
		task := cache.start(f, int64(len(want)))
		<-task.done
		if task.err != nil || task.digest != fmt.Sprintf("%x", sha256.Sum256([]byte(want))) {
			t.Fatalf("wrong digest %s, error %v", task.digest, task.err)
		}
		return task
	}
	m := openMirror(t)
	fetch := func() {
		t.Helper()
		_, err := m.Fetch(t.Context(), remote, false, io.Discard)
		check(t, err)
		expectTree(t, m.Dir, map[string]string{"weights": content})
	}
	fetch()
	later := new(digestCache)
	if n := digest(later, content).hashed.Load(); n != 0 {
		t.Errorf("a later server hashed %d bytes again", n)
	}
	digest(later, content[:minCachedSize])

	content = "new" + content[3:]
	check(t, atomicfile.Write(filepath.Join(dir, "weights"), []byte(content), 0o666))
	fetch()

	t.Setenv("TMPDIR", filepath.Join(dir, "absent"))
	if first := digest(later, content); first != digest(later, content) {
		t.Error("without a temporary directory, the server hashed the file twice")
	}
}
