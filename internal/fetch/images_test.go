package fetch

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/diskspace"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// imagesOnS3 returns settings for these rows, and serves the images 0.png to N-1.png with a delay.
func imagesOnS3(t testing.TB, n int, delay time.Duration, rows string) data.Settings {
	dir := t.TempDir()
	err := errors.Join(os.MkdirAll(dir+"/bucket/scans/a", 0o777), os.WriteFile(dir+"/rows.jsonl", []byte(rows), 0o666))
	for i := range n {
		err = errors.Join(err, os.WriteFile(fmt.Sprintf("%s/bucket/scans/a/%d.png", dir, i), hubmodel.PNG(64, 64, uint64(i)), 0o666))
	}
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(delay)
		s3test.Dir(dir).ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	var cfg config.Config
	config.Bind(&cfg)
	cfg.Data.Path = []string{dir + "/rows.jsonl"}
	cfg.Data.Images.Root = "s3://bucket/scans"
	cfg.Data.CacheDir = t.TempDir()
	return cfg.Data
}

func TestOnlyNamedImagesAreFetched(t *testing.T) {
	s := imagesOnS3(t, 9, 0, `{"prompt": "?", "completion": "x", "images": ["a/0.png"]}
{"scan": {"file": "./a/1.png"}, "pages": "['a/2.png']", "windows": "a\\3.png"}
{"messages": [{"role": "user", "content": "Look: <img>a/4.png</img>"}]}
`)
	if listed := S3Data(t.Context(), s, nil); len(listed) != 1 || len(listed[0].Files) != 5 {
		t.Errorf("listed %v", listed)
	}
	err := EvalData(t.Context(), &s, nil)
	if got, _ := fs.Glob(os.DirFS(s.Images.Root+"/a"), "*"); err != nil || fmt.Sprint(got) != "[0.png 1.png 2.png 3.png 4.png]" {
		t.Errorf("fetched %v, %v", got, err)
	}
}

func TestDownloadChecksTheDiskFirst(t *testing.T) {
	s := imagesOnS3(t, 1, 0, "")
	free, err := diskspace.Free(s.CacheDir)
	if err != nil || free == diskspace.Unlimited {
		t.Skipf("the disk has no known size: %v", err)
	}
	var objects []store.Object
	for i := range 100 {
		objects = append(objects, store.Object{URI: fmt.Sprintf("s3://bucket/scans/%d.mp4", i), Size: free/10 + 1<<30})
	}
	_, err = download(t.Context(), s.CacheDir, objects, nil)
	if written, _ := os.ReadDir(s.CacheDir); !errors.Is(err, syscall.ENOSPC) || len(written) > 0 {
		t.Errorf("got %v, and wrote %v", err, written)
	}
}

// BenchmarkSmallImages fetches 2,000 images from a server that takes 50 ms per request.
func BenchmarkSmallImages(b *testing.B) {
	const n = 2000
	var rows strings.Builder
	for i := range n {
		fmt.Fprintf(&rows, `{"prompt": "?", "completion": "x", "images": ["a/%d.png"]}`+"\n", i)
	}
	remote := imagesOnS3(b, n, 50*time.Millisecond, rows.String())
	for b.Loop() {
		s := remote
		s.CacheDir = b.TempDir()
		if err := EvalData(b.Context(), &s, nil); err != nil {
			b.Fatal(err)
		}
	}
}
