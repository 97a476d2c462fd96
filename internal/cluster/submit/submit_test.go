package submit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/ray"
)

// dashboard answers a request in process; status 0 is a connection failure.
type dashboard func(path string) (status int, body string)

func (d dashboard) RoundTrip(r *http.Request) (*http.Response, error) {
	status, body := d(r.URL.Path)
	if status == 0 {
		return nil, errors.New("connection refused")
	}
	w := httptest.NewRecorder()
	http.Error(w, body, status)
	return w.Result(), nil
}

func (d dashboard) client() *ray.Client {
	return &ray.Client{Address: "http://head:8265", HTTP: &http.Client{Transport: d}}
}

func wantError(t *testing.T, err error, code int, text string) {
	t.Helper()
	if got := exit.Code(t.Context(), err); got != code || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("got exit code %d and %v, want %d and %q", got, err, code, text)
	}
}

func TestParseAddress(t *testing.T) {
	for address, want := range map[string]string{
		"head":                    "http://head:8265",
		"[::1]:80":                "http://[::1]:80",
		"http://head:8265/#/jobs": "http://head:8265",
		" https://proxy/ray/\r\n": "https://proxy/ray",
		"":                        "", "http://": "", "ray://head:10001": "", "head:port": "", "http://me:secret@head": "",
	} {
		if got, err := parseAddress(address); got != want || (err == nil) != (want != "") || strings.Contains(fmt.Sprint(err), "secret") {
			t.Errorf("parseAddress(%q) = %q, %v; want %q", address, got, err, want)
		}
	}
}

func TestTokenPrecedence(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	if err := errors.Join(os.Mkdir(".ray", 0o700), os.WriteFile(".ray/auth_token", []byte("home\n"), 0o600),
		os.WriteFile("file", []byte("file\r\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	steps := [][3]string{{"HOME", home, "home"}, {"RAY_AUTH_MODE", "disabled", ""}, {"RAY_AUTH_MODE", "token", "home"}, {"RAY_AUTH_TOKEN_PATH", "file", "file"}, {"RAY_AUTH_TOKEN", "env", "env"}}
	for _, step := range steps {
		t.Setenv(step[0], "")
	}
	for _, step := range steps {
		t.Setenv(step[0], step[1])
		if got, _, err := loadToken(); got != step[2] || err != nil {
			t.Errorf("with %s: token %q, %v; want %q", step[0], got, err, step[2])
		}
	}
}

func TestProbeRejectsOtherServers(t *testing.T) {
	for _, body := range []string{"<html></html>", "{}"} {
		d := dashboard(func(string) (int, string) { return http.StatusOK, body })
		wantError(t, probe(t.Context(), d.client()), exit.Usage, "cannot reach a Ray dashboard")
	}
}

func TestSubmitRejectsBadRequestOffline(t *testing.T) {
	if runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		t.Skip("needs linux/amd64, because it bundles the test binary")
	}
	for want, change := range map[string]func(*Request){
		"not a valid job ID":                   func(r *Request) { r.ID = "../x" },
		"expected NAME=VALUE":                  func(r *Request) { r.Env = []string{"NCCL_DEBUG"} },
		"--env AWS_ACCESS_KEY_ID: Ray":         func(r *Request) { r.Env = []string{"AWS_ACCESS_KEY_ID=x"} },
		"--env AWS_SECRET_ACCESS_KEY: Ray":     func(r *Request) { r.Env = []string{"AWS_SECRET_ACCESS_KEY=x"} },
		"--env DB_PASSWD: Ray shows":           func(r *Request) { r.Env = []string{"DB_PASSWD=x"} },
		"--env PROXY: Ray shows":               func(r *Request) { r.Env = []string{"PROXY=http://me:pass@proxy"} },
		"--env HF_TOKEN: Ray shows":            func(r *Request) { r.Env = []string{"HF_TOKEN=x"} },
		"data.path: *.go is not in the upload": func(r *Request) { r.Config.Data.Path = []string{"*.go"} },
		"model: ../kube is not in the upload":  func(r *Request) { r.Config.Model, r.Files.WorkingDir = "../kube", "." },
	} {
		r := Request{Config: &config.Config{Model: "tiny"}}
		change(&r)
		_, err := Submit(t.Context(), nil, r, io.Discard)
		wantError(t, err, exit.Usage, want)
	}
}

func TestFollowPrintsEachLineOnceAndReturnsExitCode(t *testing.T) {
	for _, c := range []struct {
		status int
		final  string
		code   int
		text   string
	}{
		{200, `{"status":"SUCCEEDED"}`, 0, ""},
		{200, `{"status":"FAILED","driver_exit_code":3}`, 3, "exit code 3"},
		{200, `{"status":"FAILED","driver_exit_code":-9}`, 137, "signal 9"},
		{200, `{"status":"FAILED","message":"setup failed\ntrace\nno space"}`, exit.Lost, "setup failed\nno space"},
		{200, `{"status":"STOPPED"}`, exit.Terminated, "stopped"},
		{404, "", exit.Lost, "no longer has job"},
		{0, "", exit.Lost, "lost contact with the Ray head"},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			d := dashboard(func(path string) (int, string) {
				switch phase := time.Since(start) / (20 * time.Second); {
				case phase == 1: // a short outage
					return 0, ""
				case strings.HasSuffix(path, "/logs") && phase == 0:
					return 200, `{"logs":"Running entrypoint for job x: sh\none\ntw"}`
				case strings.HasSuffix(path, "/logs"):
					return 200, `{"logs":"Running entrypoint for job x: sh\none\ntwo\n"}`
				case phase < 3:
					return 200, `{"status":"RUNNING"}`
				}
				return c.status, c.final
			})
			var out strings.Builder
			wantError(t, Job{d.client(), "x"}.Follow(t.Context(), &out), c.code, c.text)
			if got := strings.TrimSuffix(out.String(), "Ray job x was stopped\n"); got != "one\ntwo\n" {
				t.Errorf("%s: printed %q", c.final, got)
			}
		})
	}
}

func TestInterruptDetaches(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	d := dashboard(func(path string) (int, string) {
		cancel()
		if strings.HasSuffix(path, "/stop") {
			t.Error("the job was stopped")
		}
		return 200, `{"status":"RUNNING"}`
	})
	var out strings.Builder
	err := (Job{d.client(), "x"}).Follow(ctx, &out)
	if !errors.Is(err, context.Canceled) || !strings.Contains(out.String(), "gofsdp job stop x --address http://head:8265") {
		t.Errorf("Follow = %v and printed %q", err, &out)
	}
}

func TestNewTextOfTruncatedLog(t *testing.T) {
	var printed string
	for i := range 1000 {
		printed += fmt.Sprintln("step", i)
	}
	if got := newText(printed, "[LOG TRUNCATED]\n"+printed[100:]+"new\n"); got != "new\n" {
		t.Errorf("newText = %q", got)
	}
}

func TestAgentEntrypoint(t *testing.T) {
	for _, c := range []struct{ uri, program, dir, want string }{
		{"gcs://x.zip", "/pkg/gofsdp", "/pkg", "chmod +x ./gofsdp && exec ./gofsdp agent"},
		{"gcs://x.zip", "/fsx/my bin/gofsdp", "/pkg", "exec '/fsx/my bin/gofsdp' agent"},
		{"", "/fsx/gofsdp", "/", "exec /fsx/gofsdp agent"},
	} {
		job := currentJob{RuntimeEnv: ray.RuntimeEnv{WorkingDir: c.uri}}
		if got := job.entrypoint(c.program, c.dir, "agent"); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestLocationOnS3(t *testing.T) {
	var out strings.Builder
	printLocation(&out, "s3://bucket/runs/a", true, true)
	if want := "results: s3://bucket/runs/a\ncopy:    aws s3 sync --exact-timestamps --exclude 'checkpoint_*' s3://bucket/runs/a ./a\n"; out.String() != want {
		t.Errorf("printed %q, want %q", &out, want)
	}
}

func TestCopyCommandSkipsCheckpointsOfFinishedRun(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"a b/model", "a b/logs", "a b/checkpoint_000010", "c/model"} {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			t.Fatal(err)
		}
	}
	host, _ := os.Hostname()
	t.Setenv("RAY_CLOUD_INSTANCE_ID", "head")
	t.Setenv("RAY_CLUSTER_NAMESPACE", "ns")
	const kubectl = "cp|--retries=10|ns/head:"
	for _, c := range []struct {
		kubernetes, dir string
		finished        bool
		want            string // the arguments of all calls
	}{
		{"", "a b", true, "-a|--exclude|/checkpoint_*|" + host + ":a b/|./a b|"},
		{"", "a b", false, "-r|" + host + ":a b|.|"},
		{"", "c", true, "-r|" + host + ":c|.|"},
		{"yes", "a b", true, kubectl + "a b/logs|./a b/logs|" + kubectl + "a b/model|./a b/model|"},
		{"yes", "a b", false, kubectl + "a b|./a b|"},
		{"yes", "c", true, kubectl + "c|./c|"},
	} {
		t.Setenv("KUBERNETES_SERVICE_HOST", c.kubernetes)
		var out strings.Builder
		printLocation(&out, c.dir, false, c.finished)
		_, command, _ := strings.Cut(out.String(), "copy:")
		const stubs = `scp() { printf '%s|' "$@"; }; rsync() { scp "$@"; }; kubectl() { scp "$@"; }; `
		if got, err := exec.Command("sh", "-c", stubs+command).Output(); err != nil || string(got) != c.want {
			t.Errorf("%+v: %s ran %q (%v)", c, command, got, err)
		}
	}
}
