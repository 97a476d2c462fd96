package deploy

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	kubeyaml "sigs.k8s.io/yaml"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestRenderRequiresToken(t *testing.T) {
	for _, c := range []struct {
		options            Options
		mode               string
		proxy, authOptions bool
	}{
		{Options{}, "token", true, false},
		{Options{Package: testPackage}, "token", true, false},
		{Options{Env: []string{"RAY_AUTH_SKIP_METRICS=1"}}, "token", true, false},
		{Options{TokenAuth: true}, "token", false, true},
		{Options{Package: testPackage, Sidecar: true}, "token", false, true},
		{Options{NoTokenAuth: true}, "disabled", false, false},
	} {
		m, _ := mustRender(t, testWorkload(c.options), c.options)
		objects, _ := parseObjects(m.YAML)
		groups := objects[0].groups()
		for _, g := range groups {
			if mode, _ := g.env(authModeVariable); mode != c.mode || (TokenSource(g.pod) != nil) != c.proxy {
				t.Errorf("%+v: %s has the mode %q and the token %v", c.options, g.name, mode, TokenSource(g.pod))
			}
		}
		text := string(m.YAML)
		if HasProxy(groups[0].pod) != c.proxy || strings.Contains(text, "kind: Secret") != c.proxy ||
			strings.Contains(text, "authOptions") != c.authOptions {
			t.Errorf("%+v:\n%s", c.options, text)
		}
		if open := strings.Contains(fmt.Sprint(m.Warnings), "dashboard is open"); open != c.options.NoTokenAuth {
			t.Errorf("%+v: warnings %q", c.options, m.Warnings)
		}
	}
	for want, o := range map[string]Options{
		"cannot be combined with --token-auth":   {TokenAuth: true, NoTokenAuth: true},
		"if you mean that, pass --no-token-auth": {Env: []string{"RAY_AUTH_MODE=disabled"}},
		"needs Ray 2.52.0":                       {Image: "rayproject/ray:2.46.0"},
	} {
		if _, err := Render(testWorkload(o), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", o, err, want)
		}
	}
}

func TestLintAdviceClosesOpenDashboard(t *testing.T) {
	const open, remove = "dashboard is open", "remove RAY_AUTH_MODE from every container"
	lint := func(manifest string) string { return Lint([]byte(manifest), LintOptions{}).Text("job") }
	o := Options{Package: testPackage, NoTokenAuth: true}
	m, _ := mustRender(t, testWorkload(o), o)
	manifest := strings.Replace(string(m.YAML), "  rayClusterSpec:\n", "  rayClusterSpec:\n    authOptions: {mode: token}\n", 1)
	if text := lint(manifest); !strings.Contains(text, open) || !strings.Contains(text, remove) {
		t.Errorf("RAY_AUTH_MODE overrides authOptions, but lint says:\n%s", text)
	}
	manifest = regexp.MustCompile(` *- name: RAY_AUTH_MODE\n.*\n`).ReplaceAllString(manifest, "")
	if text := lint(manifest); !strings.Contains(text, "0 errors") || strings.Contains(text, open) {
		t.Errorf("after following the advice, lint says:\n%s", text)
	}
}

func TestLintFindsJobThatProxyRejects(t *testing.T) {
	o := Options{Package: testPackage}
	m, _ := mustRender(t, testWorkload(o), o)
	for old, errors := range map[string]int{"model: tiny": 1, "GOFSDP_MANIFEST_DIGEST: sha256": 0} {
		edited := strings.Replace(string(m.YAML), old, old+"2", 1)
		if r := Lint([]byte(edited), LintOptions{}); r.Errors() != errors || edited == string(m.YAML) {
			t.Errorf("after an edit of %q: %s", old, r.Text("job"))
		}
	}
}

func TestProxyForwardsOnlyStatusAndOwnJob(t *testing.T) {
	testtier.Long(t)
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip(err)
	}
	o := Options{Package: testPackage}
	w := testWorkload(o)
	w.Config += "run: {note: \"<\u00e9> & \\t\"}\n"
	_, job := mustRender(t, w, o)

	var mu sync.Mutex
	var submitted []string
	ray := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case r.Header.Get("Authorization") != "Bearer key":
			t.Errorf("%s has no token", r.URL)
		case r.Method == http.MethodPost:
			var request struct {
				ID string `json:"submission_id"`
			}
			json.NewDecoder(r.Body).Decode(&request)
			submitted = append(submitted, request.ID)
		case r.URL.Path == "/api/jobs/edited":
			w.WriteHeader(http.StatusNotFound)
		default:
			io.WriteString(w, `{"status": "FAILED", "message": "exit code 2\nthe log", "runtime_env": {}}`)
		}
	}))
	defer ray.Close()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	free.Close()
	port := func(l net.Listener) string { return fmt.Sprint(l.Addr().(*net.TCPAddr).Port) }
	container := job.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec.Containers[1]
	script := strings.Replace(container.Command[3], `("", PORT)`, `("127.0.0.1", PORT)`, 1)
	proxy := exec.CommandContext(t.Context(), "python3", "-I", "-c", script, port(free), port(ray.Listener))
	proxy.Env = append(proxy.Environ(), tokenVariable+"=key", jobDigestVariable+"="+container.Env[2].Value)
	if err := proxy.Start(); err != nil {
		t.Fatal(err)
	}
	call := func(method, path, body string) string {
		request, _ := http.NewRequest(method, "http://"+free.Addr().String()+path, strings.NewReader(body))
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return ""
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return fmt.Sprint(response.StatusCode, " ", string(text))
	}
	for start := time.Now(); call("GET", "/", "") == "" && time.Since(start) < time.Minute; {
		time.Sleep(50 * time.Millisecond)
	}

	runtimeEnv, _ := kubeyaml.YAMLToJSON([]byte(job.Spec.RuntimeEnvYAML))
	submission := func(id, entrypoint string) string {
		return fmt.Sprintf(`{"runtime_env": %s, "entrypoint": %q, "submission_id": %q}`, runtimeEnv, entrypoint, id)
	}
	for _, c := range []struct{ method, path, body, want string }{
		{"POST", "/api/jobs/", submission("edited", "true"), "403"},
		{"GET", "/api/jobs/edited", "", `200 {"status": "FAILED", "message": "the RayJob's entrypoint`},
		{"POST", "/api/jobs/", submission("own", job.Spec.Entrypoint), `200 {"job_id": "own"}`},
		{"POST", "/api/jobs/", submission("own", job.Spec.Entrypoint), "200"}, // after a restart of Ray
		{"POST", "/api/jobs/", submission("second", job.Spec.Entrypoint), "403"},
		{"GET", "/api/jobs/own", "", `200 {"status": "FAILED", "message": "exit code 2\nthe log",`},
		{"GET", "/api/jobs/other", "", `200 {"status": "FAILED", "message": "exit code 2",`},
		{"GET", "/api/jobs/", "", "403"},
		{"GET", "/api/jobs/own/logs", "", "403"},
		{"POST", "/api/jobs/own/stop", "", "403"},
		{"DELETE", "/api/jobs/own", "", "501"},
	} {
		if got := call(c.method, c.path, c.body); !strings.HasPrefix(got, c.want) || strings.Contains(got, "runtime_env") {
			t.Errorf("%s %s: got %s, want %s", c.method, c.path, got, c.want)
		}
	}

	// An evicted pod's proxy outlives Ray, and no more.
	proxy.Process.Signal(syscall.SIGTERM)
	if got := call("GET", "/api/jobs/own", ""); !strings.HasPrefix(got, "200") {
		t.Errorf("after SIGTERM: %s", got)
	}
	ray.Close()
	if err := proxy.Wait(); err != nil || !slices.Equal(submitted, []string{"own", "own"}) {
		t.Errorf("the proxy submitted %q, and ended with %v", submitted, err)
	}
}
