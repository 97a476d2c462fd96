// Package ray runs agents on a Ray cluster. [Client] calls the Jobs, packages and
// state APIs of Ray's dashboard over HTTP, and [Placer] uses it to start one Ray
// job per node. The package needs no Python and knows nothing of models or tensors.
package ray

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	requestTimeout = 30 * time.Second
	uploadTimeout  = 30 * time.Minute
	maxResponse    = 64 << 20 // Ray returns up to 16 MiB of a log, before JSON escaping
	maxRedirects   = 5
)

// Client calls one cluster's dashboard. It is safe for concurrent use, and does
// not retry. It follows redirects within one server and from HTTP to HTTPS; any other
// redirect is an [APIError].
type Client struct {
	Address string       // the dashboard's URL, such as http://head:8265
	Token   string       // for Ray's token authentication; may be empty
	HTTP    *http.Client // nil means http.DefaultClient
}

// APIError is a response with an HTTP error status.
type APIError struct {
	StatusCode int
	Message    string // the body's last line, which for a Python traceback is the cause
}

func (e *APIError) Error() string { return fmt.Sprintf("HTTP %d: %s", e.StatusCode, e.Message) }

// statusCode returns the HTTP status in err, or 0 if there was no response.
func statusCode(err error) int {
	if e, ok := errors.AsType[*APIError](err); ok {
		return e.StatusCode
	}
	return 0
}

// Version returns the cluster's Ray version, such as "2.58.0".
func (c *Client) Version(ctx context.Context) (string, error) {
	var reply struct {
		Version string `json:"ray_version"`
	}
	if err := c.call(ctx, http.MethodGet, "/api/version", nil, &reply); err != nil {
		return "", err
	}
	if reply.Version == "" {
		return "", errors.New("the response has no Ray version")
	}
	return reply.Version, nil
}

// call sends one request and decodes the JSON response into reply. A nil reply is for
// requests that Ray answers without a body.
func (c *Client) call(ctx context.Context, method, path string, body []byte, reply any) error {
	timeout := requestTimeout
	if method == http.MethodPut {
		timeout = uploadTimeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no response within %v", timeout))
	defer cancel()
	response, err := c.send(ctx, method, path, body)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err // callers name the address and the operation
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponse))
	isHTML := bytes.HasPrefix(bytes.TrimSpace(text), []byte("<")) // a proxy's page
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		message := lastLine(string(text))
		if message == "" || isHTML {
			message = http.StatusText(response.StatusCode)
		}
		return &APIError{response.StatusCode, message}
	case isHTML:
		return errors.New("the response is a web page, not Ray's; a proxy may be asking for a login")
	case reply == nil:
		return nil
	}
	if err := json.Unmarshal(text, reply); err != nil {
		return fmt.Errorf("the response is not Ray's JSON: %w", err)
	}
	return nil
}

// send sends a request and follows redirects itself, because net/http would turn a POST
// or PUT into a GET and send credentials to other ports and subdomains.
func (c *Client) send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	client := *cmp.Or(c.HTTP, http.DefaultClient)
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	target := strings.TrimRight(c.Address, "/") + path
	for redirects := 0; ; redirects++ {
		request, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		if method == http.MethodPut {
			request.Header.Set("Content-Type", "application/zip")
		} else if body != nil {
			request.Header.Set("Content-Type", "application/json")
		}
		if c.Token != "" {
			request.Header.Set("Authorization", "Bearer "+c.Token)
		}
		response, err := client.Do(request)
		if err != nil || response.StatusCode/100 != 3 || response.Header.Get("Location") == "" {
			return response, err
		}
		response.Body.Close()
		next, err := redirectTarget(request.URL, response.Header.Get("Location"), path)
		switch {
		case err != nil:
			return nil, &APIError{response.StatusCode, err.Error()}
		case redirects == maxRedirects:
			return nil, &APIError{response.StatusCode, "too many redirects; check the proxy's rules"}
		case response.StatusCode == http.StatusSeeOther && method != http.MethodGet:
			return nil, &APIError{response.StatusCode, "redirected to " + next + " with a change of method; use that address directly"}
		}
		target = next + path
	}
}

// redirectTarget returns the dashboard address in a redirect of the request for an API path.
// It must be on the same server, or on the HTTPS port of the same host.
func redirectTarget(from *url.URL, location, path string) (string, error) {
	to, err := from.Parse(location)
	if err != nil {
		return "", errors.New("redirected to an invalid URL; check the proxy's rules")
	}
	page := to.Scheme + "://" + to.Host + to.EscapedPath() // a query may hold secrets
	path, _, _ = strings.Cut(path, "?")
	address, ok := strings.CutSuffix(strings.TrimSuffix(page, "/"), strings.TrimSuffix(path, "/"))
	samePort := to.Scheme == from.Scheme && to.Port() == from.Port()
	switch {
	case !ok:
		return "", fmt.Errorf("redirected to %s, which is not Ray's API and may be a login page; use an address without a browser login, such as a port-forward", page)
	case !strings.EqualFold(to.Hostname(), from.Hostname()) || !samePort && (from.Scheme != "http" || to.Scheme != "https"):
		return "", fmt.Errorf("redirected to another server, %s; if you trust it with your token and files, use that address", address)
	}
	return address, nil
}

// lastLine returns the last line that has content, cut to a readable length.
// Ray ends a nested traceback with a period on a line of its own.
func lastLine(text string) string {
	text = strings.TrimRight(text, ". \r\n")
	return fmt.Sprintf("%.400s", strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:]))
}
