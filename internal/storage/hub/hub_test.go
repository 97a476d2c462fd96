package hub

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
)

const demo = "demo/small"

var weights = strings.Repeat("0123456789", 1000)

func init() { retryDelay = time.Millisecond }

func demoFiles() map[string]string {
	return map[string]string{
		"config.json": "config", "tokenizer.json": "tokenizer", "chat_template.jinja": "template",
		"model.safetensors": weights, "pytorch_model.bin": "unused",
	}
}

// fixture is a test Hub with one model, and an empty cache.
type fixture struct {
	*testing.T
	hub      hubtest.Hub
	repo     hfcache.Repo
	commit   string
	requests atomic.Int32
}

func newFixture(t *testing.T) *fixture {
	for _, key := range []string{"HF_HUB_CACHE", "HF_HUB_OFFLINE", "HF_TOKEN", "HUGGING_FACE_HUB_TOKEN", "HF_TOKEN_PATH", "HF_HUB_DOWNLOAD_TIMEOUT"} {
		t.Setenv(key, "")
	}
	t.Setenv("HF_HOME", t.TempDir())
	f := &fixture{T: t}
	var err error
	f.repo, err = hfcache.Locate(demo)
	f.must(err)
	f.publish(demoFiles(), "")
	f.intercept("", f.hub.ServeHTTP)
	return f
}

// intercept starts a server on which handler answers the paths that contain part.
func (f *fixture) intercept(part string, handler http.HandlerFunc) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.requests.Add(1)
		if strings.Contains(r.URL.Path, part) {
			handler(w, r)
		} else {
			f.hub.ServeHTTP(w, r)
		}
	}))
	f.Cleanup(server.Close)
	f.Setenv("HF_ENDPOINT", server.URL)
}

func (f *fixture) publish(files map[string]string, token string) {
	dir := f.TempDir()
	for name, content := range files {
		f.must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
	var err error
	f.commit, err = f.hub.Add(demo, dir, token)
	f.must(err)
}

func (f *fixture) fetch() error { return Fetch(f.Context(), demo, Options{Weights: true}) }

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// wantFile checks a file of the snapshot; "" means absent.
func (f *fixture) wantFile(name, want string) {
	f.Helper()
	if got, _ := os.ReadFile(filepath.Join(f.repo.Snapshot(f.commit), name)); string(got) != want {
		f.Errorf("%s = %.30q (%d bytes), want %.30q", name, got, len(got), want)
	}
}

func (f *fixture) wantError(err error, parts ...string) {
	f.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			f.Errorf("error = %v, want it to contain %q", err, part)
		}
	}
}

func TestFetchDownloadsOnlyWhatIsNeeded(t *testing.T) {
	f := newFixture(t)
	f.must(Fetch(t.Context(), demo, Options{}))
	f.wantFile("chat_template.jinja", "template")
	f.wantFile("model.safetensors", "")
	f.must(f.fetch())
	f.wantFile("model.safetensors", weights)
	f.wantFile("pytorch_model.bin", "")
	if n := f.hub.Downloads("config.json"); n != 1 {
		t.Errorf("config.json was downloaded %d times", n)
	}
}

func TestCompleteCacheAndLocalModelsUseNoNetwork(t *testing.T) {
	f := newFixture(t)
	f.publish(map[string]string{ // sharded, and without a tokenizer
		"config.json": "config", "a.safetensors": "a", "b.safetensors": "b",
		hfcache.IndexFile: `{"weight_map": {"x": "a.safetensors", "y": "b.safetensors"}}`,
	}, "")
	f.must(f.fetch())
	f.wantFile("b.safetensors", "b")
	f.requests.Store(0)
	t.Chdir(t.TempDir())
	f.must(os.MkdirAll("runs/model", 0o777))
	for name, want := range map[string]string{demo: f.commit, demo + "@" + f.commit[:8]: f.commit, "tiny": "", "runs/model": ""} {
		if got, err := Pin(t.Context(), name, true, nil); got != want || err != nil {
			t.Errorf("Pin(%s) = %q, %v; want %q", name, got, err, want)
		}
		f.must(Fetch(t.Context(), name, Options{Weights: true}))
	}
	if n := f.requests.Load(); n != 0 {
		t.Errorf("made %d requests", n)
	}
}

func TestPinnedRevisionSurvivesPush(t *testing.T) {
	f := newFixture(t)
	pinned, err := Pin(t.Context(), demo, true, nil)
	f.must(err)
	files := demoFiles()
	files["model.safetensors"] = "newer"
	f.publish(files, "")
	f.must(f.fetch())
	f.must(Fetch(t.Context(), demo, Options{Revision: pinned, Weights: true}))
	if main, _ := f.repo.Commit(); main != f.commit {
		t.Errorf("main moved to %s, want %s", main, f.commit)
	}
	f.commit = pinned
	f.wantFile("model.safetensors", weights)
}

// Each Fetch opens the lock file itself, so goroutines contend as processes do.
func TestConcurrentFetchesDownloadOnce(t *testing.T) {
	f := newFixture(t)
	errs := make([]error, 6)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = f.fetch() })
	}
	wg.Wait()
	f.must(errors.Join(errs...))
	f.wantFile("model.safetensors", weights)
	if n := f.hub.Downloads("model.safetensors"); n != 1 {
		t.Errorf("the weights were downloaded %d times", n)
	}
}

func TestResumeAfterDroppedConnections(t *testing.T) {
	f := newFixture(t)
	f.intercept("model.safetensors", func(w http.ResponseWriter, r *http.Request) {
		var offset int
		fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &offset)
		w.Header().Set("Content-Length", fmt.Sprint(len(weights)-offset))
		w.WriteHeader(http.StatusPartialContent)
		io.WriteString(w, weights[offset:min(offset+777, len(weights))])
	})
	f.must(f.fetch())
	f.wantFile("model.safetensors", weights)
}

func TestResumeFromPartialFile(t *testing.T) {
	for name, c := range map[string]struct {
		partial     string
		ignoreRange bool
		requests    int
	}{
		"valid":         {weights[:123], false, 1},
		"complete":      {weights, false, 0},
		"corrupt":       {"corrupt", false, 2},
		"too long":      {weights + "x", false, 1},
		"range ignored": {weights[:123], true, 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.must(writeFile(fmt.Sprintf("%s/blobs/%x.incomplete", f.repo.Dir, sha256.Sum256([]byte(weights))), c.partial))
			if c.ignoreRange {
				f.intercept("", func(w http.ResponseWriter, r *http.Request) {
					r.Header.Del("Range")
					f.hub.ServeHTTP(w, r)
				})
			}
			f.must(f.fetch())
			f.wantFile("model.safetensors", weights)
			if n := f.hub.Downloads("model.safetensors"); n != c.requests {
				t.Errorf("made %d requests, want %d", n, c.requests)
			}
		})
	}
}

func TestGatedModelAndTokenOnRedirect(t *testing.T) {
	f := newFixture(t)
	f.publish(demoFiles(), "secret")
	cdn := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the CDN received the token")
		}
		io.WriteString(w, weights)
	}))
	defer cdn.Close()
	f.intercept("model.safetensors", http.RedirectHandler(cdn.URL, http.StatusFound).ServeHTTP)
	f.wantError(f.fetch(), "is gated", "set HF_TOKEN")
	t.Setenv("HF_TOKEN", "wrong")
	f.wantError(f.fetch(), "is gated", "is valid and has access")
	t.Setenv("HF_TOKEN", "secret\n")
	f.must(f.fetch())
	f.wantFile("model.safetensors", weights)
}

func TestBlockedCDNIsNamed(t *testing.T) {
	for name, serve := range map[string]http.HandlerFunc{
		"403":              func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) },
		"404":              http.NotFound,
		"407":              func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusProxyAuthRequired) },
		"connection reset": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			cdn := httptest.NewServer(serve)
			defer cdn.Close()
			f.intercept("model.safetensors", http.RedirectHandler(cdn.URL+"/blob?Signature=private", http.StatusFound).ServeHTTP)
			err := f.fetch()
			f.wantError(err, cdn.Listener.Addr().String(), "redirected", "firewall or proxy")
			for _, unwanted := range []string{"check the name", "HF_TOKEN", "Signature"} {
				if strings.Contains(err.Error(), unwanted) {
					t.Errorf("%q is in %q", unwanted, err)
				}
			}
		})
	}
}

func TestMissingModelBehindRedirectingMirror(t *testing.T) {
	f := newFixture(t)
	hub := os.Getenv("HF_ENDPOINT")
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, hub+r.RequestURI, http.StatusFound)
	}))
	defer mirror.Close()
	t.Setenv("HF_ENDPOINT", mirror.URL)
	f.wantError(Fetch(t.Context(), "demo/typo", Options{}), "not found", "check the name")
}

func TestMissingModel(t *testing.T) {
	f := newFixture(t)
	f.wantError(Fetch(t.Context(), "demo/typo", Options{}), `model "demo/typo"`, "not found", "check the name")
	f.wantError(Fetch(t.Context(), demo+"@v2", Options{}), "no such revision")
	f.publish(map[string]string{"config.json": "config", "pytorch_model.bin": "x"}, "")
	f.wantError(f.fetch(), "no safetensors weights")
}

func TestBadResponses(t *testing.T) {
	for _, c := range []struct{ path, body, want string }{
		{"model.safetensors", strings.Repeat("x", len(weights)), "model.safetensors: hash mismatch"},
		{"model.safetensors", "short", "ended after 5 of 10000 bytes"},
		{"config.json", "CONFIG", "config.json: hash mismatch"},
		{"/revision/", "<html>", "check HF_ENDPOINT"},
		{"/revision/", `{"sha": "../x"}`, "invalid commit"},
		{"/tree/", `[{"path": "config.json", "oid": "../x", "size": 1}]`, "no valid hash"},
		{"/tree/", `[{"path": "config.json", "oid": "0", "size": 9000000000000000000}]`, "set HF_HOME to a larger disk"},
	} {
		t.Run(c.want, func(t *testing.T) {
			f := newFixture(t)
			f.intercept(c.path, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, c.body) })
			f.wantError(f.fetch(), c.want)
			f.wantFile("model.safetensors", "")
		})
	}
}

func TestOffline(t *testing.T) {
	f := newFixture(t)
	f.must(Fetch(t.Context(), demo, Options{}))
	f.requests.Store(0)
	t.Setenv("HF_HUB_OFFLINE", "1")
	f.wantError(f.fetch(), "weights are not in", "hf download demo/small", "train.weights: fresh")
	f.wantError(Fetch(t.Context(), "demo/other", Options{}), "unset HF_HUB_OFFLINE")
	t.Setenv("HF_HUB_OFFLINE", "")
	t.Setenv("TRANSFORMERS_OFFLINE", "1")
	f.wantError(Fetch(t.Context(), "demo/other", Options{}), "unset TRANSFORMERS_OFFLINE")
	if got, err := Pin(t.Context(), demo, true, nil); got != f.commit || err != nil {
		t.Errorf("Pin = %q, %v; want the cached commit", got, err)
	}
	if n := f.requests.Load(); n != 0 {
		t.Errorf("made %d requests", n)
	}
}

func TestIdleTimeout(t *testing.T) {
	f := newFixture(t)
	t.Setenv("HF_HUB_DOWNLOAD_TIMEOUT", "0.02")
	f.intercept("", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	f.wantError(f.fetch(), "unreachable", "no data for 20ms")
}

func TestCancelDuringDownload(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	f.intercept("model.safetensors", func(http.ResponseWriter, *http.Request) { cancel() })
	if err := Fetch(ctx, demo, Options{Weights: true}); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v, want context.Canceled", err)
	}
}

// Since 1.32, huggingface_hub makes a repository's blobs links into a shared store, where they have other names.
func TestBlobInSharedStoreIsReused(t *testing.T) {
	f := newFixture(t)
	f.must(f.fetch())
	blob, err := filepath.EvalSymlinks(filepath.Join(f.repo.Snapshot(f.commit), "model.safetensors"))
	f.must(err)
	shared := filepath.Join("blobs", "ab", strings.Repeat("ab", 32))
	f.must(os.MkdirAll(filepath.Join(f.repo.Dir, "..", filepath.Dir(shared)), 0o777))
	f.must(os.Rename(blob, filepath.Join(f.repo.Dir, "..", shared)))
	f.must(os.Symlink(filepath.Join("..", "..", shared), blob))

	files := demoFiles()
	files["config.json"] = "newer"
	f.publish(files, "")
	f.must(Fetch(t.Context(), demo, Options{Revision: f.commit, Weights: true}))
	f.wantFile("model.safetensors", weights)
	if n := f.hub.Downloads("model.safetensors"); n != 1 {
		t.Errorf("the weights were downloaded %d times", n)
	}
}
