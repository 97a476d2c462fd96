package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

var errNoRanges = errors.New("the server does not support ranged requests")

var transport http.RoundTripper = newTransport()

// newTransport uses HTTP/1.1, because HTTP/2 would multiplex all ranges over one connection.
// The idle timeout of a request also covers connecting.
func newTransport() *http.Transport {
	t := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		MaxIdleConnsPerHost: maxRequests,
		IdleConnTimeout:     time.Minute,
		Protocols:           new(http.Protocols),
	}
	t.Protocols.SetHTTP1(true)
	return t
}

// byteRange is the bytes from begin up to end. The zero value is the whole file.
type byteRange struct{ begin, end int64 }

type request struct {
	url       string
	part      byteRange
	stayOnHub bool // a redirect to another origin is returned as a rejection
}

// bodyReader consumes a response. body starts at byte 0 unless the status is 206.
type bodyReader func(body io.Reader, resp *http.Response) error

// isEndpoint reports whether u has the origin of HF_ENDPOINT, the only one that gets the token.
// Go's default policy would forward it to subdomains and other ports.
func (c *client) isEndpoint(u *url.URL) bool {
	endpoint, err := url.Parse(c.endpoint)
	return err == nil && u.Host == endpoint.Host && u.Scheme == endpoint.Scheme
}

// get requests a path on the Hub.
func (c *client) get(ctx context.Context, path string, read bodyReader) error {
	return c.do(ctx, request{url: c.endpoint + path}, read)
}

// do sends a request once any rate limit has passed. The request fails if it is idle for too long.
func (c *client) do(ctx context.Context, r request, read bodyReader) error {
	if offline() || ctx.Value(cacheOnlyKey{}) != nil {
		return errOffline
	}
	c.awaitDelay(ctx)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(c.idleTimeout, func() {
		cancel(fmt.Errorf("no data for %v (HF_HUB_DOWNLOAD_TIMEOUT)", c.idleTimeout))
	})
	defer idle.Stop()

	req, err := http.NewRequestWithContext(ctx, c.method, r.url, nil)
	if err != nil || req.URL.Host == "" {
		return errors.New("HF_ENDPOINT must be a URL such as " + defaultEndpoint)
	}
	req.Header.Set("User-Agent", "gofsdp")
	if c.token != "" && c.isEndpoint(req.URL) {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	ranged := r.part != byteRange{}
	if ranged {
		req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", r.part.begin, r.part.end-1))
	}
	target := req.URL // follows the redirects
	networkError := func(err error) error {
		return fmt.Errorf("%w at %s: %v", errNetwork, target.Host, cmp.Or(context.Cause(ctx), err))
	}
	resp, err := c.httpClient(r.stayOnHub, func(u *url.URL) { target = u }).Do(req)
	if err != nil {
		err = networkError(errors.Unwrap(err))
		if !c.isEndpoint(target) { // without the URL, which may be signed
			err = fmt.Errorf("%w; %s", err, blockedHostHint)
		}
		return err
	}
	defer resp.Body.Close()
	begin := r.part.begin
	fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-", &begin) // without the header, the hash finds a wrong range
	switch code := resp.StatusCode; {
	case ranged && (code == http.StatusBadRequest || code == http.StatusRequestedRangeNotSatisfiable || code == http.StatusNotImplemented):
		return errNoRanges
	case code == http.StatusRequestTimeout, code == http.StatusTooManyRequests, code >= http.StatusInternalServerError:
		return delayError{networkError(errors.New("HTTP " + resp.Status)), requestedDelay(resp)}
	case code != http.StatusOK && code != http.StatusPartialContent:
		return rejection{c.statusError(resp), resp}
	case code == http.StatusPartialContent && begin != r.part.begin:
		return networkError(fmt.Errorf("the response begins at byte %d instead of %d", begin, r.part.begin))
	}
	body := readerFunc(func(p []byte) (int, error) {
		idle.Reset(c.idleTimeout)
		n, err := resp.Body.Read(p)
		if err != nil && err != io.EOF {
			err = networkError(err)
		}
		return n, err
	})
	return read(body, resp)
}

func (c *client) httpClient(stayOnHub bool, onRedirect func(*url.URL)) *http.Client {
	return &http.Client{Transport: transport, CheckRedirect: func(req *http.Request, via []*http.Request) error {
		switch {
		case len(via) >= maxRedirects:
			return errors.New("too many redirects")
		case c.isEndpoint(req.URL):
		case stayOnHub:
			return http.ErrUseLastResponse
		default:
			req.Header.Del("Authorization")
		}
		onRedirect(req.URL)
		return nil
	}}
}

// rejection is a final response. Its body is closed.
type rejection struct {
	error
	response *http.Response
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
