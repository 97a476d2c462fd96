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
)

// Client calls one cluster's dashboard. It is safe for concurrent use, and does
// not retry.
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

// call sends one request and decodes the JSON response into reply, unless that is nil.
func (c *Client) call(ctx context.Context, method, path string, body []byte, reply any) error {
	timeout, contentType := requestTimeout, "application/json"
	if method == http.MethodPut {
		timeout, contentType = uploadTimeout, "application/zip"
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no response within %v", timeout))
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(c.Address, "/")+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	if body != nil {
		request.Header.Set("Content-Type", contentType)
	}
	if c.Token != "" {
		request.Header.Set("Authorization", "Bearer "+c.Token)
	}
	response, err := cmp.Or(c.HTTP, http.DefaultClient).Do(request)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err // callers name the address and the operation
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponse))
	switch {
	case err != nil:
		return err
	case response.StatusCode != http.StatusOK:
		message := lastLine(string(text))
		if message == "" || strings.HasPrefix(message, "<") { // a proxy's HTML page
			message = http.StatusText(response.StatusCode)
		}
		return &APIError{response.StatusCode, message}
	case reply == nil:
		return nil
	}
	if err := json.Unmarshal(text, reply); err != nil {
		return fmt.Errorf("the response is not Ray's JSON: %w", err)
	}
	return nil
}

// lastLine returns the last line that has content, cut to a readable length.
// Ray ends a nested traceback with a period on a line of its own.
func lastLine(text string) string {
	text = strings.TrimRight(text, ". \r\n")
	return fmt.Sprintf("%.400s", strings.TrimSpace(text[strings.LastIndexByte(text, '\n')+1:]))
}
