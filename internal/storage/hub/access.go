package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// ErrDenied means that a repository is private or gated, and the caller has no access.
var ErrDenied = errors.New("the Hub denies access")

// Caller is how another machine calls the Hub.
type Caller struct {
	Endpoint string // empty means this machine's
	Token    string // empty means none, not this machine's
}

// CheckAccess asks the Hub whether the caller may download a file of the "model" or "dataset"
// OWNER/NAME[@REVISION]. It bypasses the cache and downloads nothing. An error other than
// ErrDenied means that the Hub gave no answer. With HF_HUB_OFFLINE it returns nil.
func (caller Caller) CheckAccess(ctx context.Context, kind, name, file string) error {
	id, revision, _ := strings.Cut(name, "@")
	c := newClient(kind, id, nil)
	c.endpoint, c.token = cmp.Or(strings.TrimRight(caller.Endpoint, "/"), c.endpoint), caller.Token
	c.method, c.hasFallback = http.MethodHead, true
	err := c.retry(ctx, func() error {
		return c.get(ctx, c.filePath(cmp.Or(revision, "main"), file), func(io.Reader, *http.Response) error { return nil })
	})
	if errors.Is(err, errOffline) {
		return nil
	}
	e, rejected := errors.AsType[rejection](err)
	if !rejected {
		return err
	}
	switch r := e.response; {
	case !strings.HasPrefix(r.Request.URL.String(), c.endpoint+"/"): // the Hub has redirected to its CDN
	case r.StatusCode == http.StatusUnauthorized, r.StatusCode == http.StatusForbidden, r.Header.Get("X-Error-Code") == "RepoNotFound":
		return fmt.Errorf("%w (HTTP %d from %s)", ErrDenied, r.StatusCode, r.Request.URL.Host)
	}
	return nil
}
