package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/hfcache"
)

const (
	defaultEndpoint    = "https://huggingface.co"
	defaultIdleTimeout = 20 * time.Second
	maxAttempts        = 4 // consecutive attempts without progress
	maxRedirects       = 10
	maxAPIResponse     = 16 << 20
)

var (
	retryDelay = 500 * time.Millisecond // doubles with each attempt
	commitHash = regexp.MustCompile(`^[0-9a-f]{40}$`)

	errOffline = errors.New("HF_HUB_OFFLINE forbids downloads")
	errNetwork = errors.New("the Hub is unreachable") // marks errors worth a retry
)

// unavailable reports whether err means that the Hub gave no answer.
func unavailable(err error) bool { return errors.Is(err, errOffline) || errors.Is(err, errNetwork) }

func offline() bool {
	return slices.Contains([]string{"1", "on", "yes", "true"}, strings.ToLower(os.Getenv("HF_HUB_OFFLINE")))
}

// client makes the HTTP requests for one repository.
type client struct {
	endpoint, repo, token string
	idleTimeout           time.Duration
}

func newClient(repo string) *client {
	c := &client{
		endpoint: strings.TrimRight(cmp.Or(os.Getenv("HF_ENDPOINT"), defaultEndpoint), "/"),
		repo:     repo, token: accessToken(), idleTimeout: defaultIdleTimeout,
	}
	if seconds, err := strconv.ParseFloat(os.Getenv("HF_HUB_DOWNLOAD_TIMEOUT"), 64); err == nil && seconds > 0 {
		c.idleTimeout = time.Duration(seconds * float64(time.Second))
	}
	return c
}

// accessToken returns HF_TOKEN, or else the token in the file HF_TOKEN_PATH, which
// defaults to where "hf auth login" saves it. The file is read for each client, so
// a mounted Secret may be rotated.
func accessToken() string {
	if token := strings.TrimSpace(cmp.Or(os.Getenv("HF_TOKEN"), os.Getenv("HUGGING_FACE_HUB_TOKEN"))); token != "" {
		return token
	}
	path := os.ExpandEnv(os.Getenv("HF_TOKEN_PATH"))
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		path = filepath.Join(os.Getenv("HOME"), rest)
	}
	if home, _, err := hfcache.Home(); path == "" && err == nil {
		path = filepath.Join(home, "token")
	}
	saved, _ := os.ReadFile(path) // public repositories need no token
	return strings.TrimSpace(string(saved))
}

// httpClient keeps the token from the CDN that large files redirect to. Go's
// default policy would forward it to subdomains and other ports.
var httpClient = &http.Client{CheckRedirect: func(req *http.Request, via []*http.Request) error {
	if len(via) >= maxRedirects {
		return errors.New("too many redirects")
	}
	if first := via[0].URL; req.URL.Host != first.Host || req.URL.Scheme != first.Scheme {
		req.Header.Del("Authorization")
	}
	return nil
}}

// commit resolves a branch, tag or abbreviated commit.
func (c *client) commit(ctx context.Context, revision string) (string, error) {
	var info struct {
		SHA string `json:"sha"`
	}
	if err := c.api(ctx, "revision/"+url.PathEscape(revision), &info); err != nil {
		return "", err
	}
	if !commitHash.MatchString(info.SHA) {
		return "", fmt.Errorf("the Hub returned the invalid commit %.60q; check HF_ENDPOINT", info.SHA)
	}
	return info.SHA, nil
}

// remoteFile is an entry of a repository listing.
type remoteFile struct {
	Path string `json:"path"`
	Size int64  `json:"size"`
	OID  string `json:"oid"` // Git blob hash
	LFS  struct {
		OID string `json:"oid"` // SHA-256; empty for files stored in Git
	} `json:"lfs"`
}

// digest is the hash of the file's content, and its name among the blobs.
func (f remoteFile) digest() string { return cmp.Or(f.LFS.OID, f.OID) }

// list returns the top-level files of a commit by name.
func (c *client) list(ctx context.Context, commit string) (map[string]remoteFile, error) {
	var entries []remoteFile
	if err := c.api(ctx, "tree/"+url.PathEscape(commit), &entries); err != nil {
		return nil, err
	}
	files := make(map[string]remoteFile, len(entries))
	for _, f := range entries {
		files[f.Path] = f
	}
	return files, nil
}

func (c *client) api(ctx context.Context, path string, result any) error {
	return retry(ctx, func() (bool, error) {
		return false, c.get(ctx, "/api/models/"+c.repo+"/"+path, 0, func(body io.Reader, _ bool) error {
			text, err := io.ReadAll(io.LimitReader(body, maxAPIResponse))
			if err != nil {
				return err
			}
			if err := json.Unmarshal(text, result); err != nil {
				return fmt.Errorf("unexpected response from the Hub: %w; check HF_ENDPOINT", err)
			}
			return nil
		})
	})
}

// retry repeats attempt after network errors, with exponential backoff. An
// attempt that made progress resets the count.
func retry(ctx context.Context, attempt func() (progressed bool, err error)) error {
	for failures := 1; ; failures++ {
		progressed, err := attempt()
		if progressed {
			failures = 1
		}
		if !errors.Is(err, errNetwork) || failures == maxAttempts {
			return err
		}
		if err := sleep(ctx, retryDelay<<(failures-1)); err != nil {
			return err
		}
	}
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// get requests path from offset on and passes the body to read. partial is false
// if the body starts at byte 0. The request fails once it is idle for too long.
func (c *client) get(ctx context.Context, path string, offset int64, read func(body io.Reader, partial bool) error) error {
	if offline() {
		return errOffline
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(c.idleTimeout, func() {
		cancel(fmt.Errorf("no data for %v (HF_HUB_DOWNLOAD_TIMEOUT)", c.idleTimeout))
	})
	defer idle.Stop()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, c.endpoint+path, nil)
	if err != nil || req.URL.Host == "" {
		return errors.New("HF_ENDPOINT must be a URL such as " + defaultEndpoint)
	}
	req.Header.Set("User-Agent", "gofsdp")
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	if offset > 0 {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
	}
	networkError := func(err error) error {
		return fmt.Errorf("%w at %s: %v", errNetwork, req.URL.Host, cmp.Or(context.Cause(ctx), err))
	}
	resp, err := httpClient.Do(req)
	if err != nil {
		return networkError(errors.Unwrap(err)) // without the URL, which may be signed
	}
	defer resp.Body.Close()
	switch code := resp.StatusCode; {
	case code == http.StatusTooManyRequests, code >= http.StatusInternalServerError:
		return networkError(errors.New("HTTP " + resp.Status))
	case code != http.StatusOK && code != http.StatusPartialContent:
		return c.statusError(resp)
	}
	body := readerFunc(func(p []byte) (int, error) {
		idle.Reset(c.idleTimeout)
		n, err := resp.Body.Read(p)
		if err != nil && err != io.EOF {
			err = networkError(err)
		}
		return n, err
	})
	return read(body, resp.StatusCode == http.StatusPartialContent)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// statusError explains a rejected request. The Hub does not distinguish missing
// repositories from private ones, and mirrors omit X-Error-Code.
func (c *client) statusError(resp *http.Response) error {
	tokenHint := "set HF_TOKEN (on a cluster, in every pod's environment)"
	if c.token != "" {
		tokenHint = "check that the token (HF_TOKEN) is valid and has access"
	}
	switch resp.Header.Get("X-Error-Code") {
	case "GatedRepo":
		return fmt.Errorf("the model is gated; request access at %s/%s and %s", defaultEndpoint, c.repo, tokenHint)
	case "RevisionNotFound":
		return errors.New("the Hub has no such revision; check the branch, tag or commit after @")
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("not a directory, and not found on %s (HTTP %d); check the name, or for a private or gated model %s",
			resp.Request.URL.Host, resp.StatusCode, tokenHint)
	}
	return fmt.Errorf("%s returned HTTP %s", resp.Request.URL.Host, resp.Status)
}
