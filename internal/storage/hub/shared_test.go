package hub

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

func (f *fixture) weightsBlob() string {
	return fmt.Sprintf("%s/blobs/%x", f.repo.Dir, sha256.Sum256([]byte(weights)))
}

// awaitPartial waits until a partial file has size bytes.
func (f *fixture) awaitPartial(size int) {
	for ; f.Context().Err() == nil; time.Sleep(time.Millisecond) {
		partials, _ := filepath.Glob(f.weightsBlob() + "*.incomplete")
		for _, path := range partials {
			if info, err := os.Stat(path); err == nil && info.Size() == int64(size) {
				return
			}
		}
	}
}

// Two nodes share a model's directory, but not its locks. The second starts when the first is
// three-quarters done, gets a response that ignores its range, and finishes first or last.
func TestSharedCacheWithNodeLocalLocks(t *testing.T) {
	for _, first := range []int{0, 1} {
		t.Run(fmt.Sprintf("node %d finishes first", first), func(t *testing.T) {
			f := newFixture(t)
			f.must(os.MkdirAll(f.repo.Dir, 0o777))
			repos := []hfcache.Repo{f.repo, f.repo}
			repos[1].Dir = filepath.Join(t.TempDir(), filepath.Base(f.repo.Dir))
			f.must(os.Symlink(f.repo.Dir, repos[1].Dir))

			pauseAt, resume := []int{7500, 100}, []chan bool{make(chan bool), make(chan bool)}
			var requests atomic.Int32
			f.intercept("model.safetensors", func(w http.ResponseWriter, r *http.Request) {
				node := requests.Add(1) - 1
				io.WriteString(w, weights[:pauseAt[node]])
				w.(http.Flusher).Flush()
				select {
				case <-resume[node]:
					io.WriteString(w, weights[pauseAt[node]:])
				case <-r.Context().Done():
				}
			})
			done := []chan error{make(chan error, 1), make(chan error, 1)}
			for node, repo := range repos {
				go func() {
					done[node] <- fetch(t.Context(), repo, Options{Revision: f.commit, Weights: true})
				}()
				f.awaitPartial(pauseAt[node])
			}
			for _, node := range []int{first, 1 - first} {
				close(resume[node])
				f.must(<-done[node])
				if got, _ := os.ReadFile(filepath.Join(f.repo.Snapshot(f.commit), hfcache.WeightsFile)); string(got) != weights {
					t.Fatalf("node %d finished with damaged weights", node)
				}
			}
			if left, _ := filepath.Glob(f.weightsBlob() + "?*"); left != nil {
				t.Errorf("left behind: %v", left)
			}
		})
	}
}

// overwrite changes a cached file in place, later than it was downloaded.
func (f *fixture) overwrite(path, content string) {
	f.must(os.WriteFile(path, []byte(content), 0o666))
	f.must(os.Chtimes(path, time.Time{}, time.Now().Add(time.Minute)))
}

func TestDamagedBlobIsDownloadedAgain(t *testing.T) {
	for name, content := range map[string]string{
		"zeroed": weights[:100] + string(make([]byte, 7400)) + weights[7500:], "truncated": weights[:100],
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.must(f.fetch())
			f.overwrite(f.weightsBlob(), content)
			t.Setenv("HF_HUB_OFFLINE", "1")
			f.wantError(f.fetch(), "model.safetensors", "is damaged", "unset HF_HUB_OFFLINE")
			t.Setenv("HF_HUB_OFFLINE", "")
			f.must(f.fetch())
			f.wantFile("model.safetensors", weights)
		})
	}
}

func TestEditedConfigIsKeptAndDamagedTokenizerIsReplaced(t *testing.T) {
	f := newFixture(t)
	f.must(f.fetch())
	f.overwrite(filepath.Join(f.repo.Snapshot(f.commit), "config.json"), `{"edited": true}`)
	f.overwrite(filepath.Join(f.repo.Snapshot(f.commit), "tokenizer.json"), "tok\x00\x00\x00zer")
	f.must(f.fetch())
	f.wantFile("config.json", `{"edited": true}`)
	f.wantFile("tokenizer.json", "tokenizer")
}

func TestDamagedDatasetFileIsDownloadedAgain(t *testing.T) {
	f, dir := newFixture(t), t.TempDir()
	f.must(os.WriteFile(filepath.Join(dir, "train.txt"), []byte("some text"), 0o666))
	commit, err := f.hub.AddDataset(demo, dir, "")
	f.must(err)
	for range 2 {
		d, err := OpenDataset(t.Context(), demo, commit, nil)
		f.must(err)
		paths, err := d.Fetch(t.Context(), "the data", d.Names())
		f.must(err)
		if got, _ := os.ReadFile(paths[0]); string(got) != "some text" {
			t.Fatalf("read %q", got)
		}
		f.overwrite(paths[0], "some")
	}
}

func TestFileSystemWithoutLocks(t *testing.T) {
	f := newFixture(t)
	flock = func(int, int) error { return syscall.ENOSYS }
	t.Cleanup(func() { flock = syscall.Flock })
	var downloads errgroup.Group
	for range 6 {
		downloads.Go(f.fetch)
	}
	f.must(downloads.Wait())
	f.wantFile("model.safetensors", weights)
}
