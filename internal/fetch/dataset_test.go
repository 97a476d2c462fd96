package fetch

import (
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
)

const keys = "hf://datasets/demo/keys"

// hubFixture is a test Hub with one dataset, and an empty cache.
type hubFixture struct {
	*testing.T
	hub           *hubtest.Hub
	cache, commit string
}

func newHubFixture(t *testing.T) *hubFixture {
	f := &hubFixture{T: t, hub: &hubtest.Hub{PageSize: 2}, cache: t.TempDir()}
	server := httptest.NewServer(f.hub)
	t.Cleanup(server.Close)
	for name, value := range map[string]string{
		"HF_ENDPOINT": server.URL, "HF_HOME": t.TempDir(), "HF_HUB_CACHE": f.cache, "HF_HUB_OFFLINE": "0",
		"HF_TOKEN": "", "HUGGING_FACE_HUB_TOKEN": "", "HF_TOKEN_PATH": filepath.Join(f.cache, "none"), "HF_HUB_DISABLE_TELEMETRY": "1",
		"HF_HUB_ETAG_TIMEOUT": "300", // the caller's value may be one that huggingface_hub cannot use
	} {
		t.Setenv(name, value)
	}
	f.publish("first", "")
	return f
}

func (f *hubFixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *hubFixture) publish(version, token string) {
	dir := f.TempDir()
	for name, content := range map[string]string{
		"README.md":                       "---\nconfigs:\n- {config_name: default, data_dir: en}\n- {config_name: fr, data_files: 'fr/*'}\n---\n",
		"en/train-00000-of-00002.parquet": version,
		"en/train-00001-of-00002.parquet": "+",
		"en/test-00000-of-00001.parquet":  "test",
		"fr/clés #1.jsonl":                "fr",
	} {
		f.must(os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		f.must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
	var err error
	f.commit, err = f.hub.AddDataset("demo/keys", dir, token)
	f.must(err)
}

// read returns the contents of the files that uri gives data.path, or the error.
func (f *hubFixture) read(uri string, pins Revisions) string {
	s := data.Settings{Path: []string{uri}}
	if err := PinnedData(f.Context(), &s, nil, pins, nil); err != nil {
		return err.Error()
	}
	return contents(s.Path)
}

func contents(paths []string) (all string) {
	for _, path := range paths {
		text, _ := os.ReadFile(path)
		all += string(text)
	}
	return all
}

func (f *hubFixture) want(got, want string) {
	f.Helper()
	if got != want && !(strings.HasPrefix(got, "data.path: ") && strings.Contains(want, " ") && strings.Contains(got, want)) {
		f.Errorf("got %q, want %q", got, want)
	}
}

func TestDatasetDownloadsNeededFilesOnce(t *testing.T) {
	f := newHubFixture(t)
	listed, err := HubDatasets(t.Context(), data.Settings{Path: []string{keys, "local.csv"}}, []string{keys + "?split=test"})
	if len(listed) != 2 || listed[0].Files["en/train-00000-of-00002.parquet"] != int64(len("first")) || len(listed[1].Files) != 1 ||
		err != nil || f.hub.Downloads("en/train-00000-of-00002.parquet") != 0 {
		t.Errorf("HubDatasets: %v, %v", listed, err)
	}
	var processes sync.WaitGroup
	for range 3 {
		processes.Go(func() { f.want(f.read(keys, nil), "first+") })
	}
	processes.Wait()
	for name, want := range map[string]int{"README.md": 1, "en/train-00000-of-00002.parquet": 1, "en/test-00000-of-00001.parquet": 0, "fr/clés #1.jsonl": 0} {
		if got := f.hub.Downloads(name); got != want {
			t.Errorf("%s was downloaded %d times", name, got)
		}
	}
}

func TestDatasetSplitFollowsTheSetting(t *testing.T) {
	f := newHubFixture(t)
	s, task := data.Settings{Path: []string{keys + "?config=fr"}, Validation: []string{keys}}, []string{keys}
	f.must(Data(t.Context(), &s, &task, nil))
	eval := data.Settings{Path: []string{keys}}
	f.must(EvalData(t.Context(), &eval, nil))
	f.want(strings.Join([]string{contents(s.Path), contents(s.Validation), contents(task), contents(eval.Path)}, ","), "fr,test,test,test")
}

func TestDatasetPinSurvivesPush(t *testing.T) {
	f := newHubFixture(t)
	first, s := f.commit, data.Settings{Path: []string{keys}}
	pins, err := PinData(t.Context(), s, nil, nil, nil)
	f.must(err)
	f.publish("second", "")
	t.Setenv("HF_HUB_CACHE", t.TempDir()) // another node
	f.want(f.read(keys, pins), "first+")
	f.want(f.read(keys, nil), "second+")
	f.want(f.read(keys+"@"+first, nil), "first+")
	kept, err := PinData(t.Context(), s, nil, pins, nil)
	f.must(err)
	f.want(kept["demo/keys@main"], first)
}

func TestDatasetOffline(t *testing.T) {
	f := newHubFixture(t)
	f.want(f.read(keys, nil), "first+")
	t.Setenv("HF_HUB_OFFLINE", "1")
	f.want(f.read(keys, nil), "first+")
	f.want(f.read(keys+"?split=test", nil), "en/test-00000-of-00001.parquet is not cached")
	f.want(f.read("hf://datasets/demo/other", nil), "hf download demo/other --repo-type dataset")

	// An interrupted download must not pass for the split, with or without a listing.
	repo := filepath.Join(f.cache, "datasets--demo--keys")
	f.must(os.Remove(filepath.Join(repo, "snapshots", f.commit, "en/train-00001-of-00002.parquet")))
	f.want(f.read(keys, nil), "en/train-00001-of-00002.parquet is not cached")
	f.must(os.RemoveAll(filepath.Join(repo, "trees")))
	f.want(f.read(keys, nil), "only 1 of the files en/train-*-of-00002")
}

func TestDatasetErrors(t *testing.T) {
	f := newHubFixture(t)
	f.want(f.read("hf://datasets/demo/other", nil), "for a private or gated dataset set HF_TOKEN")
	f.want(f.read(keys+"@v2", nil), "no such revision")
	f.publish("secret", "token")
	f.want(f.read(keys, nil), "the dataset is gated; request access at https://huggingface.co/datasets/demo/keys")
	t.Setenv("HF_TOKEN", "token")
	f.want(f.read(keys, nil), "secret+")
}

// The real client uses the test server, and each of the two reads the other's cache offline.
func TestDatasetCacheWithHuggingFaceHub(t *testing.T) {
	python := os.Getenv("GOFSDP_PYTHON")
	if python == "" {
		t.Skip("GOFSDP_PYTHON names no Python with huggingface_hub")
	}
	f := newHubFixture(t)
	run := func(script string) string {
		out, err := exec.CommandContext(t.Context(), python, "-c", "import huggingface_hub as h\nrepo = dict(repo_id='demo/keys', repo_type='dataset')\n"+script).Output()
		if exit, ok := err.(*exec.ExitError); ok {
			t.Fatalf("%v\n%s", err, exit.Stderr)
		}
		f.must(err)
		return strings.TrimSpace(string(out))
	}
	f.want(f.read(keys, nil), "first+")
	t.Setenv("HF_HUB_OFFLINE", "1")
	f.want(run(`
cache = h.scan_cache_dir()
print(open(h.hf_hub_download(filename='en/train-00000-of-00002.parquet', **repo)).read(),
      h.snapshot_download(**repo)[-40:], len(cache.warnings), [r.nb_files for r in cache.repos])`), "first "+f.commit+" 0 [3]")

	t.Setenv("HF_HUB_OFFLINE", "0")
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	f.want(run(`
h.snapshot_download(ignore_patterns='*test*', **repo)
print(h.repo_info(**repo).sha, len(h.list_repo_files(**repo)))`), f.commit+" 5")
	t.Setenv("HF_HUB_OFFLINE", "1")
	f.want(f.read(keys, nil), "first+")
	f.want(f.read(keys+"?config=fr", nil), "fr")
}

func TestIgnoredHubFilesStopTheRun(t *testing.T) {
	f := newHubFixture(t)
	dir := f.TempDir()
	for name, size := range map[string]int{"train.jsonl": 100, "test.jsonl": 50, "all.jsonl": 150, "more.jsonl": 30} {
		f.must(os.WriteFile(filepath.Join(dir, name), []byte(strings.Repeat("x", size)), 0o666))
	}
	_, err := f.hub.AddDataset("demo/loose", dir, "")
	f.must(err)
	fetch := func(suffix string, minKept float64) error {
		return Data(t.Context(), &data.Settings{Path: []string{"hf://datasets/demo/loose" + suffix}, MinKept: minKept}, nil, nil)
	}
	if err := fetch("", 0.95); err == nil || !strings.Contains(err.Error(), "but not more.jsonl (30 B)") || !strings.Contains(err.Error(), "min_kept=0.7") {
		t.Errorf("got %v", err)
	}
	f.must(fetch("", 0.7))
	f.must(fetch("/train.jsonl", 0.95))
	f.must(fetch("?split=train", 0.95))
}
