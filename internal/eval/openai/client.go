// Package openai is a client for the completion endpoints of OpenAI-compatible servers.
package openai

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
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// KeyVariable is the environment variable that holds the API key.
const KeyVariable = "GOFSDP_SERVER_KEY"

const (
	maxAttempts      = 4
	firstRetryDelay  = 500 * time.Millisecond // doubles with each attempt
	maxRetryAfter    = 2 * time.Minute
	maxResponseBytes = 8 << 20
	defaultTimeout   = 5 * time.Minute
	// A shorter key is a placeholder, such as "none", and may be a word of a correct reply.
	minSecretLength = 8
)

// Client sends requests to one server. It is safe for concurrent use.
type Client struct {
	url, key string
	http     *http.Client
}

// New returns a client for a base URL. key may be empty. timeout applies to each attempt; 0 is five minutes.
func New(baseURL, key string, timeout time.Duration) (*Client, error) {
	u, err := url.Parse(baseURL)
	key = strings.TrimSpace(key)
	switch {
	case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
		return nil, errors.New("--server: not an HTTP URL; write it as in http://127.0.0.1:8000/v1")
	case u.User != nil || strings.ContainsAny(baseURL, "?#"):
		return nil, errors.New("--server: the URL must have no login or query; put an API key in " + KeyVariable)
	case strings.ContainsFunc(key, unicode.IsControl):
		return nil, errors.New(KeyVariable + " has a control character; set it to the key alone")
	}
	transport := &http.Transport{MaxIdleConnsPerHost: 64, IdleConnTimeout: time.Minute}
	if u.Scheme == "https" || key == "" { // a proxy could read the key of a plain HTTP request
		transport.Proxy = http.ProxyFromEnvironment
	}
	return &Client{url: strings.TrimRight(baseURL, "/"), key: key, http: &http.Client{
		Transport:     transport,
		Timeout:       cmp.Or(timeout, defaultTimeout),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// Close closes the idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// transientError is a failure that another attempt may not have.
type transientError struct {
	error
	retryAfter time.Duration
}

// call sends a request, with retries, and returns its JSON response.
func (c *Client) call(ctx context.Context, method, path string, body []byte) (gjson.Result, error) {
	var response []byte
	var notBefore time.Time // from the server's Retry-After
	var reason string       // why a transient error is not retried
	again := func(failures int, err error) bool {
		transient, retry := errors.AsType[transientError](err)
		if transient.retryAfter > maxRetryAfter {
			reason = fmt.Sprintf("; the server asks to wait %v, so try again then", transient.retryAfter)
		} else if retry && failures == maxAttempts {
			reason = fmt.Sprintf(" (%d attempts)", failures)
		}
		notBefore = time.Now().Add(transient.retryAfter)
		return retry && reason == ""
	}
	err := progress.Retry(ctx, firstRetryDelay, again, func() (err error) {
		if err = progress.Wait(ctx, time.Until(notBefore)); err == nil {
			response, err = c.attempt(ctx, method, path, body)
		}
		return err
	})
	if err != nil {
		return gjson.Result{}, cmp.Or(ctx.Err(), errors.New(c.redactReply(fmt.Sprintf("%s%s: %v%s", c.url, path, err, reason))))
	}
	return gjson.ParseBytes(response), nil
}

func (c *Client) attempt(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if c.key != "" {
		request.Header.Set("Authorization", "Bearer "+c.key)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, c.networkError(err)
	}
	defer response.Body.Close()
	content, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes+1))
	switch {
	case err != nil:
		return nil, c.networkError(err)
	case len(content) > maxResponseBytes:
		return nil, fmt.Errorf("the response is larger than %s", text.Bytes(maxResponseBytes))
	case response.StatusCode != http.StatusOK:
		return nil, c.statusError(response, content)
	case !json.Valid(content):
		return nil, fmt.Errorf("the response is not JSON: %s; the URL of an API usually ends in /v1", c.excerpt(string(content)))
	}
	return content, nil
}

func (c *Client) networkError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return transientError{error: fmt.Errorf("no response within %v; raise --server-timeout or lower --batch", c.http.Timeout)}
	}
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	return transientError{error: fmt.Errorf("%w; check that the server is running", err)}
}

func (c *Client) statusError(response *http.Response, content []byte) error {
	body := gjson.ParseBytes(content)
	message := cmp.Or(body.Get("error.message").Str, body.Get("error").Str, body.Get("message").Str, string(content))
	code := response.StatusCode
	err := fmt.Errorf("status %d: %s", code, c.excerpt(message))
	switch {
	case code == http.StatusRequestTimeout || code == http.StatusTooManyRequests || code >= 500:
		return transientError{err, parseRetryAfter(response.Header.Get("Retry-After"))}
	case code == http.StatusUnauthorized || code == http.StatusForbidden:
		return fmt.Errorf("%w; set %s to the server's API key", err, KeyVariable)
	case code == http.StatusNotFound:
		return fmt.Errorf("%w; check --server-model, and that the URL ends in /v1", err)
	case code/100 == 3:
		return fmt.Errorf("status %d: the redirect to %s is not followed; give --server the final URL", code, c.excerpt(response.Header.Get("Location")))
	case strings.Contains(message, "tool"):
		return fmt.Errorf("%w; the run's serving.md has the servers and flags for tools", err)
	}
	return err
}

// parseRetryAfter reads seconds or a date. It returns 0 for anything else.
func parseRetryAfter(value string) time.Duration {
	if date, err := http.ParseTime(value); err == nil {
		return time.Until(date).Round(time.Second)
	}
	seconds, _ := strconv.ParseUint(value, 10, 32)
	return time.Duration(seconds) * time.Second
}

// excerpt quotes the start of a server's message, which may repeat the key.
func (c *Client) excerpt(message string) string {
	if c.key != "" {
		message = strings.ReplaceAll(message, c.key, redact.Mark)
	}
	return fmt.Sprintf("%.300q", strings.TrimSpace(message))
}

func (c *Client) redactReply(s string) string {
	if len(c.key) < minSecretLength {
		return s
	}
	return strings.ReplaceAll(s, c.key, redact.Mark)
}
