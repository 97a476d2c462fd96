package results

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/internal/storage/store/s3test"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeTree(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		check(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o777))
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o666))
	}
}

func expectTree(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() && name != originFile {
			content, _ := os.ReadFile(filepath.Join(dir, name))
			got[name] = string(content)
		}
		return err
	}))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("files (-want +got):\n%.2000s", diff)
	}
}

// serve starts a server for files on loopback, and returns its directory and client.
func serve(t *testing.T, files map[string]string) (string, Remote) {
	dir := filepath.Join(t.TempDir(), "run")
	writeTree(t, dir, files)
	r, w := io.Pipe()
	done := make(chan error, 1)
	go func() { done <- Serve(t.Context(), "127.0.0.1", dir, TokenDigest("token"), w) }()
	t.Cleanup(func() { check(t, <-done) })
	var port int
	_, err := fmt.Fscanf(r, ReadyLine, new(string), &port)
	check(t, err)
	return dir, Remote{URL: fmt.Sprint("http://127.0.0.1:", port), HTTP: new(http.Client), Token: "token"}
}

func openMirror(t *testing.T) *Mirror {
	m, err := OpenMirror(filepath.Join(t.TempDir(), "runs", "a"), Origin{Location: "origin"})
	check(t, err)
	t.Cleanup(m.Close)
	return m
}

// tampering passes the body of each file through a function, and counts its bytes.
type tampering struct {
	change   func([]byte) io.Reader
	received int
}

func (p *tampering) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := http.DefaultTransport.RoundTrip(r)
	if err == nil && r.URL.Path == "/file" {
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		p.received += len(body)
		response.Body = io.NopCloser(bytes.NewReader(body))
		if p.change != nil {
			response.Body = io.NopCloser(p.change(body))
		}
	}
	return response, err
}

func randomText(n int) string {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{1}).Read(b)
	return string(b)
}

func TestFetchCopiesResultsOnly(t *testing.T) {
	want := map[string]string{"model/a b?#%.safetensors": randomText(1 << 20), "report.html": "<a href=/x>", "logs/empty.log": ""}
	dir, remote := serve(t, want)
	writeTree(t, dir, map[string]string{
		"control.json": "secret", ".reserve": "0", ".checkpoint_000002.partial-0/a": "1", "logs/launcher.lock": "", "checkpoint_000001/shard": "state",
	})
	check(t, os.Symlink("control.json", filepath.Join(dir, "link")))
	m := openMirror(t)
	files, err := m.Fetch(t.Context(), remote, false, io.Discard)
	check(t, err)
	expectTree(t, m.Dir, want)
	if len(files) != 4 || !files[0].IsCheckpoint() {
		t.Errorf("the listing should include the checkpoint: %v", files)
	}

	// A later fetch transfers only what is new or changed.
	want["checkpoint_000001/shard"] = "state"
	want["logs/empty.log"] = "more"
	want["report.html"] = "<a href=/y>"
	writeTree(t, dir, want)
	counter := new(tampering)
	remote.HTTP.Transport = counter
	_, err = m.Fetch(t.Context(), remote, true, io.Discard)
	check(t, err)
	expectTree(t, m.Dir, want)
	if counter.received != len("statemore<a href=/y>") {
		t.Errorf("transferred %d bytes", counter.received)
	}
}

func TestServerRejectsOtherTokensAndFiles(t *testing.T) {
	dir, remote := serve(t, map[string]string{"run.json": "{}", "control.json": "secret", "../outside": "secret"})
	check(t, os.Symlink("../outside", filepath.Join(dir, "link")))
	for _, name := range []string{"control.json", "../outside", "link", "./control.json"} {
		if err := remote.Do(t.Context(), http.MethodGet, "/file?size=6&name="+name, nil, io.Discard); err == nil {
			t.Errorf("served %s", name)
		}
	}
	remote.Token = TokenDigest("token") // which the dashboard shows
	if _, err := remote.list(t.Context()); err == nil || !strings.Contains(err.Error(), "401") {
		t.Errorf("listing with another token: %v", err)
	}
}

func TestFetchContinuesBrokenDownloads(t *testing.T) {
	t.Parallel()
	want := map[string]string{"model/weights": randomText(1000)}
	_, remote := serve(t, want)
	m, offsets := openMirror(t), []int{}
	remote.HTTP.Transport = &tampering{change: func(body []byte) io.Reader {
		if _, err := os.Stat(filepath.Join(m.Dir, "model")); err == nil {
			t.Error("the model appeared before it was complete")
		}
		offsets = append(offsets, 1000-len(body))
		if len(body) <= 300 {
			return bytes.NewReader(body)
		}
		return io.MultiReader(bytes.NewReader(body[:300]), iotest.ErrReader(io.ErrUnexpectedEOF))
	}}
	_, err := m.Fetch(t.Context(), remote, false, io.Discard)
	check(t, err)
	expectTree(t, m.Dir, want)
	if !cmp.Equal(offsets, []int{0, 300, 600, 900}) {
		t.Errorf("downloads started at %v", offsets)
	}
}

func TestFetchReplacesStaleStagedFiles(t *testing.T) {
	t.Parallel()
	want := map[string]string{"model/weights": "new weights"}
	_, remote := serve(t, want)
	m := openMirror(t)
	writeTree(t, m.staged("."), map[string]string{"model/weights": "old", "model/other": "old", "checkpoint_000001/shard": "old"})
	_, err := m.Fetch(t.Context(), remote, false, io.Discard)
	check(t, err)
	expectTree(t, m.Dir, want)
}

func TestFetchRejectsCorruptedFiles(t *testing.T) {
	t.Parallel()
	_, remote := serve(t, map[string]string{"model/weights": "weights"})
	remote.HTTP.Transport = &tampering{change: func(body []byte) io.Reader { return bytes.NewReader(bytes.ToUpper(body)) }}
	m := openMirror(t)
	_, err := m.Fetch(t.Context(), remote, false, io.Discard)
	if err == nil || !strings.Contains(err.Error(), "model/weights: its SHA-256 differs") {
		t.Errorf("got %v", err)
	}
	expectTree(t, m.Dir, map[string]string{})
}

func TestMirrorAvoidsOtherRuns(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a")
	writeTree(t, dir, map[string]string{"run.json": "a local run"})
	for _, c := range [][2]string{{"first", "-2"}, {"second", "-3"}, {"first", "-2"}} {
		m, err := OpenMirror(dir, Origin{Location: c[0]})
		check(t, err)
		if _, err := OpenMirror(dir, Origin{Location: c[0]}); m.Dir != dir+c[1] || err == nil {
			t.Errorf("%s: got %s, and %v for a second client", c[0], m.Dir, err)
		}
		m.Close()
	}
}

// The copy has the form that every release has written.
func TestMirrorIdentifiesItsRun(t *testing.T) {
	run := func(second, step int, job string, resumable bool) *record.Run {
		r := record.NewRun()
		r.Started = time.Unix(int64(second), 0)
		r.ExportedStep = step
		r.Resumable = resumable
		r.Deployment = record.Known(record.Deployment{Ray: record.Known(record.Ray{JobID: job})})
		return r
	}
	stopped, finished := run(1, 5, "a", true), run(1, 9, "b", false)
	for name, c := range map[string]struct {
		local  *record.Run
		file   string
		origin Origin
		reused bool
	}{
		"unchanged":              {finished, "run.json", Origin{Run: finished}, true},
		"resumed":                {stopped, "run.json", Origin{Run: finished}, true},
		"interrupted commit":     {finished, ".partial/run.json", Origin{Run: finished}, true},
		"unreachable":            {finished, "run.json", Origin{Job: "b"}, true},
		"another job's log":      {finished, "run.json", Origin{Job: "c"}, false},
		"another start":          {finished, "run.json", Origin{Run: run(2, 9, "b", false)}, false},
		"stale original":         {finished, "run.json", Origin{Run: stopped}, false},
		"earlier export":         {stopped, "run.json", Origin{Run: run(1, 3, "a", true)}, false},
		"finished a second time": {finished, "run.json", Origin{Run: run(1, 9, "c", false)}, false},
		"model without a record": {finished, "other.json", Origin{Run: finished}, false},
		"original has no record": {finished, "run.json", Origin{Run: new(record.Run)}, false},
	} {
		dir := filepath.Join(t.TempDir(), "a")
		content, err := json.Marshal(c.local)
		check(t, err)
		c.origin.Location = "s3://bucket/runs/a"
		writeTree(t, dir, map[string]string{originFile: c.origin.Location, "model/weights": "", c.file: string(content)})
		m, err := OpenMirror(dir, c.origin)
		check(t, err)
		m.Close()
		if (m.Dir == dir) != c.reused {
			t.Errorf("%s: got %s", name, m.Dir)
		}
	}
}

func TestFindWorkDirPrefersExport(t *testing.T) {
	temp := t.TempDir()
	launch := func(dir, job string, files map[string]string) string {
		r := record.NewRun()
		r.Deployment = record.Known(record.Deployment{Ray: record.Known(record.Ray{JobID: job})})
		content, err := json.Marshal(r)
		check(t, err)
		files["run.json"], dir = string(content), filepath.Join(temp, store.WorkDirPrefix+dir)
		writeTree(t, dir, files)
		return dir
	}
	launch("1/other", "other", map[string]string{"model/weights": ""})
	retry := launch("2/a", "retry", map[string]string{})
	launch("3/a", "second", map[string]string{})
	if got := FindWorkDir(temp, "a", "retry"); got != retry {
		t.Errorf("got %s, want the job's own directory", got)
	}
	if first := launch("4/a", "first", map[string]string{"model/weights": ""}); FindWorkDir(temp, "a", "retry") != first {
		t.Error("a failed retry hides the model of an earlier launch")
	}
}

func TestS3Fetch(t *testing.T) {
	s3test.Start(t)
	const uri = s3test.Bucket + "/runs/a"
	want := map[string]string{"model/weights": randomText(1 << 20), "run.json": "{}"}
	for name, content := range want {
		check(t, store.WriteFile(t.Context(), store.Join(uri, name), []byte(content)))
	}
	check(t, store.WriteFile(t.Context(), store.Join(uri, "checkpoint_000001/shard"), []byte("state")))
	m := openMirror(t)
	for _, reused := range []bool{false, true} {
		var out strings.Builder
		_, err := m.Fetch(t.Context(), S3(uri), false, &out)
		check(t, err)
		expectTree(t, m.Dir, want)
		if strings.Contains(out.String(), "1 MiB from an earlier fetch") != reused {
			t.Errorf("output: %s", &out)
		}
	}
}

func TestModelThatDoesNotFitStaysOnS3(t *testing.T) {
	files := []File{{"model/config.json", 1}, {"model/model.safetensors", 1 << 60}, {"report.html", 1}}
	for _, c := range []struct {
		source Source
		want   string
	}{
		{S3("s3://bucket/run"), "s3://bucket/run/model"},
		{&Overlay{S3: "s3://bucket/run", fromS3: map[string]bool{"model/config.json": true}}, "s3://bucket/run/model"},
		{&Overlay{S3: "s3://bucket/run"}, ""}, // the head has the only copy
		{Remote{}, ""},
	} {
		m := openMirror(t)
		var out bytes.Buffer
		got, err := m.fitToDisk(c.source, slices.Clone(files), &out)
		if m.RemoteModel != c.want || IsLocalError(err) != (c.want == "") ||
			err == nil && !slices.Equal(got, files[2:]) || !strings.Contains(out.String(), c.want) {
			t.Errorf("%+v: fetches %v and leaves %q, with the error %v and the output %q", c.source, got, m.RemoteModel, err, &out)
		}
	}
}
