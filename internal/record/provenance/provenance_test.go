package provenance

import (
	"encoding/pem"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRuntimeEnv(t *testing.T) {
	got := RuntimeEnv(`{"runtime_env": {"working_dir": "https://h/a.zip?sig=planted", "config": {},
		"pip": {"packages": ["git+https://planted@h/x", "numpy==2.1"]}, "conda": {"variables": {"A": "planted"}},
		"env_vars": {"NCCL_ALGO": "Ring", "GOFSDP_JOIN_TOKEN": "planted", "HARMLESS": "planted", "GOFSDP_CONFIG": "model: tiny"}}}`)
	want := map[string]string{
		"working_dir": "https://h/a.zip?REDACTED", "pip": "map[packages:[git+https://REDACTED@h/x numpy==2.1]]", "conda": "REDACTED",
		"env_vars.NCCL_ALGO": "Ring", "env_vars.GOFSDP_JOIN_TOKEN": "REDACTED", "env_vars.HARMLESS": "REDACTED",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestImage(t *testing.T) {
	api := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/namespaces/ns/pods/readable" || r.Header.Get("Authorization") != "Bearer t" {
			http.Error(w, `{"status": "Failure"}`, http.StatusForbidden)
			return
		}
		fmt.Fprint(w, `{"spec": {"containers": [{"name": "ray", "image": "ray:2"}]}, "status": {"containerStatuses": [
			{"name": "ray", "imageID": "docker.io/ray@sha256:aa"}, {"name": "sidecar", "imageID": "s@sha256:bb"}]}}`)
	}))
	defer api.Close()
	account := t.TempDir()
	if err := os.CopyFS(account, fstest.MapFS{
		"namespace": {Data: []byte("ns")}, "token": {Data: []byte("t")},
		"ca.crt": {Data: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: api.Certificate().Raw})},
	}); err != nil {
		t.Fatal(err)
	}
	host, port, _ := net.SplitHostPort(api.Listener.Addr().String())
	t.Setenv("KUBERNETES_SERVICE_HOST", host)
	t.Setenv("KUBERNETES_SERVICE_PORT", port)
	for _, c := range []struct{ pod, variable, want string }{
		{"readable", "stale@sha256:cc", "{ray:2 sha256:aa}"},
		{"forbidden", "ray@sha256:cc", "{ray@sha256:cc sha256:cc}"},
		{"forbidden", "ray:1", "{ray:1 unknown (the reference has no digest, and reading the pod returned HTTP 403"},
		{"", "", "{unknown (GOFSDP_IMAGE is not set, and this is not a KubeRay pod)"},
	} {
		t.Setenv("RAY_CLOUD_INSTANCE_ID", c.pod)
		t.Setenv(ImageVariable, c.variable)
		if got := fmt.Sprint(image(account)); !strings.HasPrefix(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
