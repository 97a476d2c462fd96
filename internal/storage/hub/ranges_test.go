package hub

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	testRangeLen = 1000
	testRanges   = 41 // the last is short
)

// rangeFixture has weights of more ranges than the download has buffers.
type rangeFixture struct {
	*fixture
	content string
	served  atomic.Int64 // bytes
}

func newRangeFixture(t *testing.T, token string) *rangeFixture {
	saved := maxRangeLen
	maxRangeLen = testRangeLen
	t.Cleanup(func() { maxRangeLen = saved })
	content := make([]byte, testRanges*testRangeLen-123)
	rand.NewChaCha8([32]byte{}).Read(content)
	f := &rangeFixture{fixture: newFixture(t), content: string(content)}
	f.publish(map[string]string{hfcache.ConfigFile: "config", hfcache.WeightsFile: f.content}, token)
	return f
}

func rangeStart(r *http.Request) (offset int) {
	fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &offset)
	return offset
}

// serveCut answers a request for the weights, but cuts the body after limit bytes.
func (f *rangeFixture) serveCut(w http.ResponseWriter, r *http.Request, limit int) {
	full := httptest.NewRecorder()
	http.ServeContent(full, r, "", time.Time{}, strings.NewReader(f.content))
	w.Header()["Content-Range"], w.Header()["Content-Length"] = full.Header()["Content-Range"], full.Header()["Content-Length"]
	w.WriteHeader(full.Code)
	body := full.Body.Next(limit)
	f.served.Add(int64(len(body)))
	w.Write(body)
}

func (f *rangeFixture) serve(w http.ResponseWriter, r *http.Request) {
	f.serveCut(w, r, len(f.content))
}

// wantDownload fetches the weights, and checks the bytes that the server sent unless served is 0.
func (f *rangeFixture) wantDownload(served int) {
	f.Helper()
	f.must(f.fetch())
	f.wantFile(hfcache.WeightsFile, f.content)
	if got := int(f.served.Load()); served > 0 && got != served {
		f.Errorf("the server sent %d bytes, want %d", got, served)
	}
}

// HTTP/2 would multiplex all ranges over one connection.
func TestRangesUseSeparateConnections(t *testing.T) {
	f := newRangeFixture(t, "")
	var mu sync.Mutex
	peers, allConnected := map[string]bool{}, make(chan struct{})
	release := sync.OnceFunc(func() { close(allConnected) })
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rangeStart(r) > 0 {
			mu.Lock()
			peers[r.RemoteAddr] = true
			if len(peers) == Connections || r.ProtoMajor != 1 {
				release()
			}
			mu.Unlock()
			select {
			case <-allConnected:
			case <-r.Context().Done():
				t.Error("a range timed out before the others began")
				release()
			}
		}
		f.hub.ServeHTTP(w, r)
	}))
	server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	server.StartTLS()
	defer server.Close()
	trusting := newTransport()
	trusting.TLSClientConfig = cmp.Or(trusting.TLSClientConfig, &tls.Config{})
	trusting.TLSClientConfig.RootCAs = server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	f.useTransport(trusting)
	t.Setenv("HF_ENDPOINT", server.URL)
	f.wantDownload(0)
	if len(peers) < Connections {
		t.Errorf("used %d connections, want %d", len(peers), Connections)
	}
}

func TestFailedRangeCostsOnlyItself(t *testing.T) {
	for name, fault := range map[string]func(*rangeFixture, http.ResponseWriter, *http.Request){
		"cut":   func(f *rangeFixture, w http.ResponseWriter, r *http.Request) { f.serveCut(w, r, 300) },
		"empty": func(f *rangeFixture, w http.ResponseWriter, r *http.Request) { f.serveCut(w, r, 0) },
		"reset": func(*rangeFixture, http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"busy": func(_ *rangeFixture, w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusServiceUnavailable)
		},
		"wrong range": func(f *rangeFixture, w http.ResponseWriter, r *http.Request) {
			r.Header.Set("Range", "bytes=7-2000")
			f.hub.ServeHTTP(w, r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newRangeFixture(t, "")
			var requests [testRanges]atomic.Int32
			f.intercept(hfcache.WeightsFile, func(w http.ResponseWriter, r *http.Request) {
				if i := rangeStart(r) / testRangeLen; i%5 == 0 && requests[i].Add(1) <= 2 {
					fault(f, w, r)
				} else {
					f.serve(w, r)
				}
			})
			f.wantDownload(len(f.content))
		})
	}
}

func TestServerWithoutRanges(t *testing.T) {
	for _, status := range []int{200, 400, 416, 501} {
		for _, from := range []int{0, 20 * testRangeLen} {
			t.Run(fmt.Sprintf("HTTP %d from byte %d", status, from), func(t *testing.T) {
				f := newRangeFixture(t, "")
				f.intercept(hfcache.WeightsFile, func(w http.ResponseWriter, r *http.Request) {
					if r.Header.Get("Range") != "" && rangeStart(r) >= from {
						r.Header.Del("Range")
						if status != http.StatusOK {
							w.WriteHeader(status)
							return
						}
					}
					f.serve(w, r)
				})
				f.wantDownload(map[int]int{0: len(f.content)}[from])
			})
		}
	}
}

// The partial file is a prefix at all times, so a kill leaves what a cancellation or an outage does.
func TestRangedDownloadResumes(t *testing.T) {
	const kept = 20*testRangeLen + 300
	f := newRangeFixture(t, "")
	blob := fmt.Sprintf("%s/blobs/%x", f.repo.Dir, sha256.Sum256([]byte(f.content)))
	f.must(writeFile(blob+".gofsdp-RELEASED.incomplete", f.content[:1234]))
	f.intercept(hfcache.WeightsFile, func(w http.ResponseWriter, r *http.Request) {
		if start := rangeStart(r); start < 1234 {
			t.Errorf("requested byte %d again", start)
		} else if start <= kept {
			f.serveCut(w, r, kept-start)
		} else {
			f.hub.ServeHTTP(w, r)
		}
	})
	f.wantError(f.fetch(), "downloading model.safetensors", "unreachable")
	for _, p := range partials(blob) {
		if got, _ := os.ReadFile(filepath.Join(filepath.Dir(blob), p.Name())); !strings.HasPrefix(f.content, string(got)) {
			t.Errorf("%s is not a prefix of the file", p.Name())
		}
	}
	f.served.Store(0)
	f.intercept(hfcache.WeightsFile, f.serve)
	f.wantDownload(len(f.content) - kept)
}

func TestCorruptRangeFailsHashCheck(t *testing.T) {
	f := newRangeFixture(t, "")
	f.content = f.content[:30500] + "corrupt" + f.content[30507:]
	f.intercept(hfcache.WeightsFile, f.serve)
	f.wantError(f.fetch(), "hash mismatch")
	f.wantFile(hfcache.WeightsFile, "")
}

func TestCancelStopsAllRanges(t *testing.T) {
	f := newRangeFixture(t, "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	f.intercept(hfcache.WeightsFile, func(w http.ResponseWriter, r *http.Request) {
		if i := rangeStart(r) / testRangeLen; i == 9 {
			cancel()
		} else if i > 5 {
			<-r.Context().Done()
		}
		f.serve(w, r)
	})
	f.wantError(Fetch(ctx, demo, Options{Weights: true}), "canceled")
}

func TestRangesReuseSignedURLWithoutToken(t *testing.T) {
	for name, c := range map[string]struct{ uses, maxHubRequests int32 }{
		"lasting": {1000, 2}, "expiring": {25, 3 + Connections}, "single use": {1, 2 * testRanges},
	} {
		t.Run(name, func(t *testing.T) {
			f := newRangeFixture(t, "secret")
			t.Setenv("HF_TOKEN", "secret")
			var uses sync.Map
			cdn := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "" {
					t.Error("the CDN received the token")
				}
				count, _ := uses.LoadOrStore(r.URL.Path, new(atomic.Int32))
				if signed := r.URL.RawQuery; count.(*atomic.Int32).Add(1) > c.uses || signed != "" && signed != r.Header.Get("Range") {
					w.WriteHeader(http.StatusForbidden)
					return
				}
				f.serve(w, r)
			}))
			defer cdn.Close()
			var hubRequests atomic.Int32
			f.intercept(hfcache.WeightsFile, func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "Bearer secret" {
					t.Error("the Hub received no token")
				}
				http.Redirect(w, r, fmt.Sprintf("%s/%d?%s", cdn.URL, hubRequests.Add(1), r.Header.Get("Range")), http.StatusFound)
			})
			f.wantDownload(len(f.content))
			if hubRequests.Load() > c.maxHubRequests {
				t.Errorf("%d requests to the Hub, want at most %d", hubRequests.Load(), c.maxHubRequests)
			}
		})
	}
}

func TestRateLimitPausesAllRanges(t *testing.T) {
	f := newRangeFixture(t, "")
	synctest.Test(t, func(t *testing.T) {
		start, warnings := time.Now(), 0
		f.useTransport(roundTripper(func(w http.ResponseWriter, r *http.Request) {
			elapsed, i := time.Since(start), rangeStart(r)/testRangeLen
			if elapsed > 0 && elapsed < time.Minute {
				t.Errorf("range %d was requested after %v", i, elapsed)
			}
			if (i == 2 || i == 3) && elapsed == 0 {
				time.Sleep(time.Millisecond)
				w.Header().Set("Retry-After", "60")
				w.WriteHeader(http.StatusTooManyRequests)
				return
			} else if i > 0 {
				time.Sleep(time.Second)
			}
			f.hub.ServeHTTP(w, r)
		}))
		err := Fetch(t.Context(), demo, Options{
			Weights: true, Log: func(format string, _ ...any) { warnings += strings.Count(format, "warning") },
		})
		if err != nil || warnings != 1 {
			t.Errorf("error %v with %d warnings, want success with 1", err, warnings)
		}
	})
	f.wantFile(hfcache.WeightsFile, f.content)
}

func TestServerThatAllowsTwoConnections(t *testing.T) {
	f := newRangeFixture(t, "")
	synctest.Test(t, func(t *testing.T) {
		slots := make(chan struct{}, 2)
		f.useTransport(roundTripper(func(w http.ResponseWriter, r *http.Request) {
			select {
			case slots <- struct{}{}:
				time.Sleep(30 * retryDelay)
				f.hub.ServeHTTP(w, r)
				<-slots
			default:
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}))
		if err := Fetch(t.Context(), demo, Options{Weights: true}); err != nil {
			t.Error(err)
		}
	})
	f.wantFile(hfcache.WeightsFile, f.content)
}
