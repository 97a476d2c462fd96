package hub

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

// The Hub answers only once maxRequests requests are open, and then with its rate limit.
func TestDatasetFilesDownloadInParallelWithinRateLimit(t *testing.T) {
	const files = 3 * maxRequests
	f, dir := newFixture(t), t.TempDir()
	for i := range files {
		f.must(os.WriteFile(filepath.Join(dir, fmt.Sprintf("%02d.txt", i)), fmt.Append(nil, i%40), 0o666)) // some share a blob
	}
	commit, err := f.hub.AddDataset("demo/many", dir, "")
	f.must(err)
	var arrived atomic.Int32
	var limitEnds atomic.Int64
	full := make(chan struct{})
	f.intercept("/resolve/", func(w http.ResponseWriter, r *http.Request) {
		n := arrived.Add(1)
		if n > maxRequests {
			if end := limitEnds.Load(); end == 0 || time.Now().UnixNano() < end {
				t.Errorf("request %d came before the rate limit ended", n)
			}
			f.hub.ServeHTTP(w, r)
			return
		}
		if n == maxRequests {
			limitEnds.Store(time.Now().Add(time.Second).UnixNano())
			close(full)
		}
		select {
		case <-full:
		case <-r.Context().Done():
		}
		w.Header().Set("RateLimit", `"resolvers";r=0;t=1`)
		w.WriteHeader(http.StatusTooManyRequests)
	})
	d, err := OpenDataset(t.Context(), "demo/many", commit, nil)
	f.must(err)
	paths, err := d.Fetch(t.Context(), "files", d.Names())
	f.must(err)
	for i := range files {
		if got, err := os.ReadFile(paths[i]); string(got) != fmt.Sprint(i%40) {
			t.Errorf("%s has %q, %v", paths[i], got, err)
		}
	}
	if left := allPartials(filepath.Join(d.repo.Dir, "blobs")); len(left) > 0 {
		t.Errorf("partial files remain: %v", left)
	}
}
