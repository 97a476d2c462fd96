package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

const (
	maxAttempts = 4 // consecutive attempts without progress
	// maxBusyAttempts applies instead if the Hub answers with 408, 429 or 5xx and the cache
	// has no fallback. The pauses add up to 23.5 s, about as in huggingface_hub.
	maxBusyAttempts = 7
	// maxDelay bounds the sum of the delays that the Hub may request without progress in
	// between. Its rate limits have windows of five minutes.
	maxDelay = 16 * time.Minute
)

var retryDelay = 500 * time.Millisecond // doubles with each attempt

// delayError is a response that may say when to try again.
type delayError struct {
	error
	delay time.Duration // 0 if it does not
}

func (e delayError) Unwrap() error { return e.error }

// exhaustedLimit matches a RateLimit header (draft-ietf-httpapi-ratelimit-headers) with no
// remaining requests, such as "api";r=0;t=55, and captures the seconds until its reset.
var exhaustedLimit = lazyregexp.New(`;\s*r\s*=\s*0\s*;\s*t\s*=\s*(\d+)`)

// requestedDelay returns the longer of the delays in RateLimit and Retry-After, or 0.
func requestedDelay(resp *http.Response) (delay time.Duration) {
	values := []string{resp.Header.Get("Retry-After")}
	for _, match := range exhaustedLimit.FindAllStringSubmatch(strings.Join(resp.Header.Values("RateLimit"), ","), -1) {
		values = append(values, match[1])
	}
	for _, value := range values {
		if seconds, err := strconv.ParseUint(value, 10, 32); err == nil {
			delay = max(delay, time.Duration(seconds)*time.Second)
		} else if at, err := http.ParseTime(value); err == nil {
			delay = max(delay, time.Until(at).Round(time.Second))
		}
	}
	return delay
}

// retry repeats attempt after network errors, after the delay that the Hub requests or else
// with exponential backoff.
func (c *client) retry(ctx context.Context, attempt func() error) error {
	for delayed := time.Duration(0); ; {
		var e delayError
		err := progress.Retry(ctx, retryDelay, func(failures int, err error) bool {
			e, _ = errors.AsType[delayError](err)
			if e.error != nil && !c.hasFallback {
				return e.delay == 0 && failures < maxBusyAttempts
			}
			return errors.Is(err, errNetwork) && e.delay == 0 && failures < maxAttempts
		}, attempt)
		if e.delay == 0 || ctx.Err() != nil {
			return cmp.Or(ctx.Err(), err)
		}
		pause := e.delay + time.Second // the headers are rounded to seconds
		if delayed += pause; c.hasFallback || delayed > maxDelay {
			return fmt.Errorf("%w; it asks for a retry in %v", err, e.delay)
		}
		if c.delayRequests(pause) {
			c.log("warning: %v; retrying in %v, as it asks", err, pause)
		}
	}
}

// delayRequests holds back all of the client's requests. It returns false if they already were.
func (c *client) delayRequests(pause time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	left := time.Until(c.notBefore)
	c.notBefore = time.Now().Add(max(left, pause))
	return left <= 0
}

func (c *client) awaitDelay(ctx context.Context) {
	c.mu.Lock()
	left := time.Until(c.notBefore)
	c.mu.Unlock()
	_ = progress.Wait(ctx, left) // the request sees a cancellation
}
