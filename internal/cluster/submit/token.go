package submit

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/ray"
)

// loadToken returns Ray's token, or "". explicit is false unless a variable names it: a local
// ray.init() writes the default file, so that file may have nothing to do with the cluster.
func loadToken() (token string, explicit bool, _ error) {
	if token := os.Getenv("RAY_AUTH_TOKEN"); token != "" {
		return strings.TrimSpace(token), true, nil
	}
	if path := os.Getenv("RAY_AUTH_TOKEN_PATH"); path != "" {
		content, err := os.ReadFile(path)
		return strings.TrimSpace(string(content)), true, err
	}
	home, err := os.UserHomeDir()
	if err != nil || strings.EqualFold(os.Getenv("RAY_AUTH_MODE"), "disabled") {
		return "", false, nil
	}
	content, err := os.ReadFile(filepath.Join(home, ".ray", "auth_token"))
	if errors.Is(err, fs.ErrNotExist) || err != nil && os.Getenv("RAY_AUTH_MODE") == "" { // the cluster may need none
		return "", false, nil
	}
	return strings.TrimSpace(string(content)), false, err
}

// OptionalToken returns a client that repeats a request without its token after HTTP 401, which is how
// Ray 2.61 answers any token if authentication is disabled. Once that has worked, it sends no token again.
// A wrong token gets 403 from Ray, and is not affected.
func OptionalToken(next http.RoundTripper) *http.Client {
	return &http.Client{Transport: &optionalToken{next: next}}
}

type optionalToken struct {
	next     http.RoundTripper
	unwanted atomic.Bool
}

func (t *optionalToken) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Header.Get("Authorization") == "" {
		return t.next.RoundTrip(r)
	}
	anonymous := r.Clone(r.Context())
	anonymous.Header.Del("Authorization")
	if t.unwanted.Load() {
		return t.next.RoundTrip(anonymous)
	}
	response, err := t.next.RoundTrip(r)
	if err != nil || response.StatusCode != http.StatusUnauthorized || r.GetBody == nil {
		return response, err
	}
	response.Body.Close()
	if anonymous.Body, err = r.GetBody(); err != nil {
		return nil, err
	}
	response, err = t.next.RoundTrip(anonymous)
	if err == nil && response.StatusCode == http.StatusOK {
		t.unwanted.Store(true)
	}
	return response, err
}

// checkTokenEnforced stops a job in a pod that asks for token authentication, if its Ray ignores that. A manifest
// can only assume the Ray version of a custom image.
func checkTokenEnforced(ctx context.Context, c *ray.Client) error {
	rendered := os.Getenv(provenance.ImageVariable) != ""
	if rendered && os.Getenv("RAY_AUTH_MODE") == "token" && acceptsNoToken(ctx, *c) {
		return exit.User(errors.New("the image's Ray accepts requests without a token, so any pod could run code with this job's credentials; " +
			"use an image with Ray 2.52 or later, or accept that with --no-token-auth"))
	}
	return nil
}
