package hub

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

type roundTripper http.HandlerFunc

func (serve roundTripper) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	serve(w, r)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func (f *fixture) useTransport(t http.RoundTripper) {
	transport = t
	f.Cleanup(func() { transport = newTransport() })
}

// limit answers the paths that contain part with status and header until window has passed, and
// returns the number of such answers. It uses no socket, so it works on a fake clock.
func (f *fixture) limit(part string, status int, header string, window time.Duration) *int {
	rejected, end := new(int), time.Now().Add(window)
	name, value, _ := strings.Cut(header, ": ")
	f.useTransport(roundTripper(func(w http.ResponseWriter, r *http.Request) {
		if !strings.Contains(r.URL.Path, part) || !time.Now().Before(end) {
			f.hub.ServeHTTP(w, r)
			return
		}
		*rejected++
		w.Header().Set(name, value)
		w.WriteHeader(status)
	}))
	return rejected
}

func TestRateLimitIsAwaited(t *testing.T) {
	for _, c := range []struct {
		path   string
		status int
		header string
	}{
		{"/revision/", 429, `RateLimit: "api";r=0;t=300`},
		{"/tree/", 429, "Retry-After: 300"},
		{"model.safetensors", 429, `RateLimit: "api";r=7;t=900, "resolvers"; r=0; t=300`},
		{"config.json", 503, "Retry-After: Sat, 01 Jan 2000 00:05:00 GMT"}, // the fake clock starts at midnight
	} {
		t.Run(c.header, func(t *testing.T) {
			f := newFixture(t)
			synctest.Test(t, func(t *testing.T) {
				start, rejected := time.Now(), f.limit(c.path, c.status, c.header, 5*time.Minute)
				lastTick := start
				ctx := progress.With(t.Context(), func() {
					if gap := time.Since(lastTick); gap > time.Second {
						t.Errorf("the watchdog got no tick for %v", gap)
					}
					lastTick = time.Now()
				})
				if err := Fetch(ctx, demo, Options{Weights: true}); err != nil || *rejected != 1 || time.Since(start) != 301*time.Second {
					t.Errorf("error %v after %v and %d rejected requests; want success after 5m1s and 1", err, time.Since(start), *rejected)
				}
			})
			f.wantFile("model.safetensors", weights)
		})
	}
}

func TestBusyHubIsRetried(t *testing.T) {
	for _, status := range []int{408, 429, 500, 504} {
		f := newFixture(t)
		synctest.Test(t, func(t *testing.T) {
			rejected := f.limit("config.json", status, "Server: busy", 40*retryDelay)
			if err := Fetch(t.Context(), demo, Options{}); err != nil || *rejected != maxBusyAttempts-1 {
				t.Errorf("HTTP %d: error %v after %d rejected requests", status, err, *rejected)
			}
		})
	}
}

func TestLastingOutageHasItsCause(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"Retry-After: 299":   15 * time.Minute,
		"Retry-After: 86400": 0,
		"Retry-After: soon":  47 * retryDelay,
		"Retry-After: -5":    47 * retryDelay,
	} {
		f := newFixture(t)
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			f.limit("", 429, header, 24*time.Hour)
			err := Fetch(t.Context(), demo, Options{})
			if cause := exit.Cause(exit.Code(t.Context(), err), err); cause != exit.CauseHubUnavailable || time.Since(start) != want {
				t.Errorf("%s: cause %s (%v) after %v, want %s after %v", header, cause, err, time.Since(start), exit.CauseHubUnavailable, want)
			}
		})
	}
}

func TestCachedDatasetDoesNotAwaitRateLimit(t *testing.T) {
	f := newFixture(t)
	want, err := f.hub.AddDataset(demo, t.TempDir(), "")
	f.must(err)
	_, err = PinDataset(t.Context(), demo, nil)
	f.must(err)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		f.limit("", 429, "Retry-After: 300", time.Hour)
		if got, err := PinDataset(t.Context(), demo, nil); got != want || err != nil || time.Since(start) != 0 {
			t.Errorf("PinDataset = %q, %v after %v; want the cached commit at once", got, err, time.Since(start))
		}
	})
}
