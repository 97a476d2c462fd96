package kube

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns a client of a server, and a function that changes the kubeconfig's user.
func connect(t *testing.T, user string, serve http.HandlerFunc) (*Client, func(user string)) {
	server := httptest.NewTLSServer(serve) // client-go sends credentials only over TLS
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "config")
	setUser := func(user string) {
		check(t, os.WriteFile(file, fmt.Appendf(nil, `{current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
  clusters: [{name: c, cluster: {server: %q, insecure-skip-tls-verify: true}}], users: [{name: u, user: %s}]}`, server.URL, user), 0o600))
	}
	setUser(user)
	c, err := Open(file, "", "ns")
	check(t, err)
	return c, setUser
}

func plugin(script string) string {
	return fmt.Sprintf(`{exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: sh, args: [-c, %q]}}`, script)
}

func TestRequestIsRepeatedWithRenewedToken(t *testing.T) {
	needsToken := func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Header.Get("Authorization") != "Bearer new" {
			w.WriteHeader(http.StatusUnauthorized)
		} else if string(body) != `"patch"` {
			t.Errorf("the repeated request has the body %q", body)
		}
	}
	c, setUser := connect(t, "{token: old}", needsToken)
	if err := c.Patch(t.Context(), RayJobs, "a", "patch", nil); StatusCode(err) != http.StatusUnauthorized {
		t.Errorf("got %v with an expired token", err)
	}
	setUser("{token: new}")
	check(t, c.Patch(t.Context(), RayJobs, "a", "patch", nil))

	t.Chdir(t.TempDir())
	c, _ = connect(t, plugin(`token=new; test -e ran || token=old; touch ran
		echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "'$token'"}}'`), needsToken)
	check(t, c.Patch(t.Context(), RayJobs, "a", "patch", nil))
}

func TestFailedPluginAsksForLogin(t *testing.T) {
	t.Chdir(t.TempDir())
	c, _ := connect(t, plugin("echo >>runs; exit 255"), func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") })
	err := c.Get(t.Context(), RayJobs, "a", nil)
	if runs, _ := os.ReadFile("runs"); !errors.Is(err, ErrCredentials) || !strings.Contains(err.Error(), "log in again") || len(runs) != 1 {
		t.Errorf("got %v after %d runs of the plugin", err, len(runs))
	}
}

func TestNamesAreValidated(t *testing.T) {
	c, _ := connect(t, "{}", func(_ http.ResponseWriter, r *http.Request) { t.Errorf("requested %s", r.URL) })
	for _, name := range []string{"", "..", "a/../b", "a:80"} {
		if _, err := c.Connect(t.Context(), name, 80, "/"); err == nil || c.Get(t.Context(), Secrets, name, nil) == nil {
			t.Errorf("%q was accepted", name)
		}
	}
}

func TestCrashedContainerShowsItsLog(t *testing.T) {
	const crash = `{"terminated": {"exitCode": 1, "reason": "Error"}}`
	for status, previous := range map[string]string{
		`"containerStatuses": [{"name": "ray", "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ` + crash + `}]`: "true",
		`"containerStatuses": [{"name": "ray", "state": {"running": {}}, "lastState": ` + crash + `}]`:                             "true",
		`"phase": "Failed", "initContainerStatuses": [{"name": "ray", "state": ` + crash + `}]`:                                    "false",
	} {
		var logRequests atomic.Int32
		c, _ := connect(t, "{}", func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/api/v1/namespaces/ns/pods/head/log" {
				io.WriteString(w, `{"items": [{"metadata": {"name": "head"}, "status": {`+status+`}}]}`)
				return
			}
			logRequests.Add(1)
			if r.FormValue("previous") == previous && r.FormValue("container") == "ray" {
				io.WriteString(w, "starting\r\n\x1b[31mno module named ray\x1b[0m\n")
			}
		})
		for range 2 {
			reasons, _, err := c.PendingPods(t.Context(), "a=b")
			check(t, err)
			if len(reasons) != 1 || !strings.Contains(reasons[0], "container ray exited with code 1") ||
				!strings.HasSuffix(reasons[0], "its log ends with:\n  starting\n  no module named ray") || logRequests.Load() != 1 {
				t.Errorf("%s: got %q after %d requests for the log", status, reasons, logRequests.Load())
			}
		}
	}
}
