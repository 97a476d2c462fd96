package fetch

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

// bucket is a read-only S3 bucket, with contents by key. Like AWS, and unlike a file system, it accepts any key.
type bucket map[string]string

func (b bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	content, exists := b[strings.TrimPrefix(r.URL.Path, "/bucket/")]
	switch {
	case r.FormValue("list-type") != "":
		fmt.Fprint(w, "<ListBucketResult>")
		for _, key := range slices.Sorted(maps.Keys(b)) {
			if strings.HasPrefix(key, r.FormValue("prefix")) {
				fmt.Fprintf(w, `<Contents><Key>%s</Key><Size>%d</Size><ETag>"%x"</ETag></Contents>`, key, len(b[key]), b[key])
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case exists:
		w.Header().Set("ETag", fmt.Sprintf(`"%x"`, content))
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(content))
	default:
		http.Error(w, "<Error><Code>NoSuchKey</Code></Error>", http.StatusNotFound)
	}
}

// fetchedContents returns the contents of the files that uri is downloaded to, in the order of their paths.
func fetchedContents(t *testing.T, uri string) (contents string, _ error) {
	var cfg config.Config
	config.Bind(&cfg)
	cfg.Data.Path = []string{uri}
	cfg.Data.CacheDir = t.TempDir()
	if err := Data(t.Context(), &cfg.Data, nil, nil); err != nil {
		return "", err
	}
	err := filepath.WalkDir(cfg.Data.Path[0], func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		contents += string(content)
		return err
	})
	return contents, err
}

func TestKeysThatAreNotFileNames(t *testing.T) {
	server := httptest.NewServer(bucket{
		"slashes/a.jsonl": "a", "slashes//b.jsonl": "b", "slashes/sub//c.jsonl": "c", "slashes/sub/": "", "slashes/sub//": "",
		"marked": "", "marked/a.jsonl": "a",
		"both": "object", "both/a.jsonl": "a",
		"clash/a.jsonl": "a", "clash//a.jsonl": "b",
		"empty.jsonl": "",
	})
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	for key, want := range map[string]string{
		"slashes": "abc", "slashes//b.jsonl": "b", "slashes//a.jsonl": "a", "slashes/a.jsonl/": "a",
		"marked": "a", "both": "object", "both/": "a", "clash//a.jsonl": "b", "empty.jsonl": "",
	} {
		if got, err := fetchedContents(t, "s3://bucket/"+key); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", key, got, err, want)
		}
	}
	if _, err := fetchedContents(t, "s3://bucket/clash"); err == nil || !strings.Contains(err.Error(), "would be the same local file") {
		t.Errorf("two keys with one local path: got %v", err)
	}
}

func TestIgnoredObjectsStopTheRun(t *testing.T) {
	rows := strings.Repeat(`{"text": "a"}`+"\n", 2)
	server := httptest.NewServer(bucket{
		"stream/a.jsonl": rows, "stream/events-2024-01-01": rows,
		"packed/a.jsonl": rows, "packed/b.jsonl.xz": "compressed rows",
		"other/a.jsonl": rows, "other/a.jsonl.bak": rows, "other/a.png": "pixels", "other/_temporary/b": rows, "other/test": rows,
	})
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	for key, want := range map[string]string{"stream": "but not s3://bucket/stream/events-2024-01-01", "packed/": "b.jsonl.xz"} {
		if _, err := fetchedContents(t, "s3://bucket/"+key); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", key, err, want)
		}
	}
	for _, key := range []string{"other", "stream/a.jsonl", "stream/*.jsonl"} {
		if _, err := fetchedContents(t, "s3://bucket/"+key); err != nil && !errors.Is(err, fs.ErrNotExist) { // a glob is no local path
			t.Errorf("%s: %v", key, err)
		}
	}
}

// serveBucket returns default settings that read b.
func serveBucket(t *testing.T, b bucket) data.Settings {
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	for name, value := range s3test.Environment(server.URL) {
		t.Setenv(name, value)
	}
	var cfg config.Config
	config.Bind(&cfg)
	cfg.Data.CacheDir = t.TempDir()
	return cfg.Data
}

func TestTextsWithoutTheirFolderStopTheRun(t *testing.T) {
	b := bucket{"notes/README.md": "About the rows.", "notes/rows.pkl": strings.Repeat("x", 9999)}
	for i := range 20 {
		b[fmt.Sprintf("captions/%d.txt", i)], b[fmt.Sprintf("captions/%d.png", i)] = "A cat.", "pixels"
	}
	s := serveBucket(t, b)
	for key, want := range map[string]string{"notes": "only notes and scripts", "captions": "has 20 images"} {
		s.Path = []string{"s3://bucket/" + key}
		if err := Data(t.Context(), &s, nil, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", key, err, want)
		}
	}
}

func TestTruncatedCacheFileIsDownloadedAgain(t *testing.T) {
	s := serveBucket(t, bucket{"a.txt": "the whole text"})
	for range 2 {
		s.Path = []string{"s3://bucket/a.txt"}
		err := Data(t.Context(), &s, nil, nil)
		got, _ := os.ReadFile(s.Path[0])
		if err := errors.Join(err, os.Truncate(s.Path[0], 3)); err != nil || string(got) != "the whole text" {
			t.Fatalf("got %q, %v", got, err)
		}
	}
}

func TestHeldOutRowsGetTheImagesOfTheirSplit(t *testing.T) {
	const row = `{"prompt": "?", "completion": "x", "images": ["0.png"], "id": "1", "video": "clip"}`
	s := serveBucket(t, bucket{
		"train/rows.jsonl": row, "train/images/0.png": "training", "test/rows.jsonl": row, "test/images/0.png": "held out",
		"train/images/1.png": "without extension", "train/images/clip/0.png": "frame", "train/images/2.png": "unnamed",
	})
	s.Path, s.Validation = []string{"s3://bucket/train/rows.jsonl"}, []string{"s3://bucket/test/rows.jsonl"}
	s.Images.Root = "s3://bucket/train/images"
	if err := Data(t.Context(), &s, nil, nil); err != nil {
		t.Fatal(err)
	}
	heldOut := imageref.ForSplit(s.Images.Root, filepath.Dir(s.Validation[0]))
	for path, want := range map[string]string{
		heldOut + "/0.png": "held out", s.Images.Root + "/0.png": "training",
		s.Images.Root + "/1.png": "without extension", s.Images.Root + "/clip/0.png": "frame", s.Images.Root + "/2.png": "",
	} {
		if got, _ := os.ReadFile(path); string(got) != want {
			t.Errorf("%s has %q, want %q", path, got, want)
		}
	}
}
