package hub

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
)

func TestNoticesCompleteAnEarlierDownload(t *testing.T) {
	f := newFixture(t)
	files := demoFiles()
	files["README.md"], files["LICENSE.txt"] = "card", "terms"
	f.publish(files, "")
	f.intercept("LICENSE", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	f.must(f.fetch())

	t.Setenv("HF_HUB_OFFLINE", "1")
	f.must(f.fetch())
	_, err := Notices(t.Context(), demo, f.commit)
	f.wantError(err, "README.md of demo/small is not cached")

	t.Setenv("HF_HUB_OFFLINE", "")
	f.intercept("", f.hub.ServeHTTP)
	dir, err := Notices(t.Context(), demo, f.commit)
	f.must(err)
	for _, name := range []string{"README.md", "LICENSE.txt"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != files[name] {
			t.Errorf("%s is %q (%v), want %q", name, got, err, files[name])
		}
	}
}

func TestNoticesUseNoNetworkAfterFetch(t *testing.T) {
	f := newFixture(t) // the model has no card
	f.must(f.fetch())
	before := f.requests.Load()
	_, err := Notices(t.Context(), demo, f.commit)
	if n := f.requests.Load() - before; err != nil || n > 0 {
		t.Errorf("%d requests and the error %v, want none", n, err)
	}
}
