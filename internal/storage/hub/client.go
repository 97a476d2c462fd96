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
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

const (
	defaultEndpoint    = "https://huggingface.co"
	defaultIdleTimeout = 20 * time.Second
	maxRedirects       = 10
	maxAPIResponse     = 16 << 20

	// blockedHostHint follows the failure of a host other than HF_ENDPOINT's, such as the Hub's CDN.
	blockedHostHint = "the Hub redirected the request to that host, so allow it in any firewall or proxy (HTTPS_PROXY)"
)

var (
	commitHash = lazyregexp.New(`^[0-9a-f]{40}$`)
	nextPage   = lazyregexp.New(`<[^>?]*(\?[^>]*)>\s*;\s*rel="?next"?`)

	errOffline = errors.New("offline mode forbids downloads")
	errNetwork = exit.WithCause(errors.New("the Hub is unreachable"), exit.CauseHubUnavailable) // marks errors worth a retry
)

// unavailable reports whether err means that the Hub gave no answer.
func unavailable(err error) bool { return errors.Is(err, errOffline) || errors.Is(err, errNetwork) }

// offlineVariable returns the variable that decides about offline mode, as in huggingface_hub.
func offlineVariable() string {
	if os.Getenv("HF_HUB_OFFLINE") == "" {
		return "TRANSFORMERS_OFFLINE"
	}
	return "HF_HUB_OFFLINE"
}

func offline() bool {
	return slices.Contains([]string{"1", "on", "yes", "true"}, strings.ToLower(os.Getenv(offlineVariable())))
}

type cacheOnlyKey struct{}

// CacheOnly returns a context under which this package sends no request, as with HF_HUB_OFFLINE.
func CacheOnly(ctx context.Context) context.Context {
	return context.WithValue(ctx, cacheOnlyKey{}, true)
}

// client makes the HTTP requests for one repository.
type client struct {
	endpoint, repo, token string
	kind                  string // "model" or "dataset"
	method                string // empty means GET
	idleTimeout           time.Duration
	log                   func(string, ...any)
	hasFallback           bool // the caller can use the cache, so a rate limit is not worth a wait

	mu        sync.Mutex
	notBefore time.Time // the end of the delay that the Hub last requested
}

// repoPath is the URL path of the repository's page.
func (c *client) repoPath() string {
	if c.kind == "model" {
		return "/" + c.repo
	}
	return "/datasets/" + c.repo
}

// filePath is the URL path of a file's content.
func (c *client) filePath(revision, name string) string {
	return c.repoPath() + "/resolve/" + url.PathEscape(revision) + "/" + strings.ReplaceAll(url.PathEscape(name), "%2F", "/")
}

func (c *client) apiPath(path string) string { return "/api/" + c.kind + "s/" + c.repo + "/" + path }

func newClient(kind, repo string, log func(string, ...any)) *client {
	c := &client{
		endpoint: strings.TrimRight(cmp.Or(os.Getenv("HF_ENDPOINT"), defaultEndpoint), "/"),
		repo:     repo, kind: kind, token: accessToken(), idleTimeout: defaultIdleTimeout,
	}
	c.log = func(format string, args ...any) { // ranges log concurrently
		c.mu.Lock()
		defer c.mu.Unlock()
		if log != nil {
			log(format, args...)
		}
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
	path := hfcache.ExpandPath(os.Getenv("HF_TOKEN_PATH"))
	if home, _, err := hfcache.Home(); path == "" && err == nil {
		path = filepath.Join(home, "token")
	}
	saved, _ := os.ReadFile(path) // public repositories need no token
	return strings.TrimSpace(string(saved))
}

// commit resolves a branch, tag or abbreviated commit.
func (c *client) commit(ctx context.Context, revision string) (string, error) {
	var info struct {
		SHA string `json:"sha"`
	}
	if _, err := c.api(ctx, c.apiPath("revision/"+url.PathEscape(revision)), &info); err != nil {
		return "", err
	}
	if !commitHash.MatchString(info.SHA) {
		return "", fmt.Errorf("the Hub returned the invalid commit %.60q; check HF_ENDPOINT", info.SHA)
	}
	return info.SHA, nil
}

// remoteFile is an entry of a repository listing.
type remoteFile struct {
	Type string `json:"type"`
	Path string `json:"path"`
	Size int64  `json:"size"`
	OID  string `json:"oid"` // Git blob hash
	LFS  struct {
		OID string `json:"oid"` // SHA-256; empty for files stored in Git
	} `json:"lfs"`
}

// digest is the hash of the file's content, and its name among the blobs.
func (f remoteFile) digest() string { return cmp.Or(f.LFS.OID, f.OID) }

// list returns the files of a commit by path, from all pages of the listing.
func (c *client) list(ctx context.Context, commit string, recursive bool) (map[string]remoteFile, error) {
	path, query := c.apiPath("tree/"+url.PathEscape(commit)), ""
	if recursive {
		query = "?recursive=true"
	}
	files := map[string]remoteFile{}
	for seen := map[string]bool{}; !seen[query]; {
		seen[query] = true
		var entries []remoteFile
		header, err := c.api(ctx, path+query, &entries)
		if err != nil {
			return nil, err
		}
		for _, f := range entries {
			if f.Type != "directory" {
				files[f.Path] = f
			}
		}
		// Only the cursor is taken from the link, so the token stays with HF_ENDPOINT.
		next := nextPage.FindStringSubmatch(strings.Join(header.Values("Link"), ","))
		if next == nil {
			return files, nil
		}
		query = next[1]
		progress.Tick(ctx)
	}
	return nil, errors.New("the Hub repeats a page of the file listing; check HF_ENDPOINT")
}

func (c *client) api(ctx context.Context, path string, result any) (header http.Header, err error) {
	err = c.retry(ctx, func() error {
		return c.get(ctx, path, func(body io.Reader, resp *http.Response) error {
			text, err := io.ReadAll(io.LimitReader(body, maxAPIResponse))
			if err != nil {
				return err
			}
			if err := json.Unmarshal(text, result); err != nil {
				return fmt.Errorf("unexpected response from the Hub: %w; check HF_ENDPOINT", err)
			}
			header = resp.Header
			return nil
		})
	})
	return header, err
}

// statusError explains a rejected request. The Hub does not distinguish missing
// repositories from private ones, and mirrors omit X-Error-Code.
func (c *client) statusError(resp *http.Response) error {
	tokenHint := "set HF_TOKEN (on a cluster, in every pod's environment)"
	if c.token != "" {
		tokenHint = "check that the token (HF_TOKEN) is valid and has access"
	}
	switch resp.Header.Get("X-Error-Code") {
	case "GatedRepo":
		return fmt.Errorf("the %s is gated; request access at %s%s and %s", c.kind, defaultEndpoint, c.repoPath(), tokenHint)
	case "RevisionNotFound":
		return errors.New("the Hub has no such revision; check the branch, tag or commit after @")
	}
	// A mirror may redirect to the Hub itself, whose errors have a code.
	if u := resp.Request.URL; !c.isEndpoint(u) && resp.Header.Get("X-Error-Code") == "" {
		return fmt.Errorf("%s returned HTTP %s; %s", u.Host, resp.Status, blockedHostHint)
	}
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		problem := "not found"
		if c.kind == "model" {
			problem = "not a directory, and not found"
		}
		return fmt.Errorf("%s on %s (HTTP %d); check the name, or for a private or gated %s %s",
			problem, resp.Request.URL.Host, resp.StatusCode, c.kind, tokenHint)
	}
	return fmt.Errorf("%s returned HTTP %s", resp.Request.URL.Host, resp.Status)
}
