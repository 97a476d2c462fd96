package submit

import (
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/ray"
)

// TestTokenAgainstAuthModes uses the status codes of Ray 2.61. A cluster without a token has authentication disabled.
func TestTokenAgainstAuthModes(t *testing.T) {
	for _, c := range []struct {
		cluster, file, variable string
		rejected                int // requests
		want                    string
	}{
		{"", "stray", "", 1, ""},
		{"right", "right", "", 0, ""},
		{"right", "stray", "", 2, "rejected the token; set RAY_AUTH_TOKEN"},
		{"right", "", "", 1, "requires a token"},
		{"", "stray", "chosen", 1, "has authentication disabled, and rejects any token; unset RAY_AUTH_TOKEN"},
	} {
		home := t.TempDir()
		writeFile(t, filepath.Join(home, ".ray", "auth_token"), []byte(c.file))
		for name, value := range map[string]string{
			"HOME": home, "RAY_AUTH_TOKEN": c.variable, "RAY_AUTH_TOKEN_PATH": "", "RAY_AUTH_MODE": "",
		} {
			t.Setenv(name, value)
		}
		rejected := 0
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			switch header := r.Header.Get("Authorization"); {
			case (header == "") != (c.cluster == ""):
				rejected++
				w.WriteHeader(http.StatusUnauthorized)
			case header != "" && header != "Bearer "+c.cluster:
				rejected++
				w.WriteHeader(http.StatusForbidden)
			case r.Method == http.MethodPost && len(body) == 0:
				w.WriteHeader(http.StatusBadRequest)
			default:
				io.WriteString(w, `{"ray_version": "2.61.0", "submission_id": "a"}`)
			}
		}))
		client, err := Connect(server.URL)
		must(t, err)
		if c.want == "" {
			must(t, client.Submit(t.Context(), ray.JobSpec{ID: "a", Entrypoint: "true"}))
			must(t, probe(t.Context(), client))
		} else {
			wantError(t, probe(t.Context(), client), exit.Usage, c.want)
		}
		server.Close()
		if rejected != c.rejected {
			t.Errorf("%+v: %d requests were rejected", c, rejected)
		}
	}
}

func TestLauncherRejectsRayThatIgnoresTheToken(t *testing.T) {
	t.Setenv(provenance.ImageVariable, "example.test/ray:old")
	t.Setenv("RAY_AUTH_MODE", "token")
	for _, enforced := range []bool{false, true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if enforced && r.Header.Get("Authorization") == "" {
				w.WriteHeader(http.StatusUnauthorized)
			}
			io.WriteString(w, `{"ray_version": "2.40.0"}`)
		}))
		defer server.Close()
		if err := checkTokenEnforced(t.Context(), &ray.Client{Address: server.URL, Token: "token"}); (err == nil) != enforced {
			t.Errorf("Ray enforces the token: %t; got %v", enforced, err)
		}
	}
}
