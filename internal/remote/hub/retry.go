package hub

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/progress"
)

const (
	maxAttempts = 4 // consecutive attempts without progress
	// maxDelay bounds the sum of the delays that the Hub may request without progress in
	// between. Its rate limits have windows of five minutes.
	maxDelay     = 16 * time.Minute
	tickInterval = 250 * time.Millisecond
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
var exhaustedLimit = regexp.MustCompile(`;\s*r\s*=\s*0\s*;\s*t\s*=\s*(\d+)`)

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
// with exponential backoff. An attempt that made progress resets both limits.
func (c *client) retry(ctx context.Context, attempt func() (progressed bool, err error)) error {
	var failures int
	var delayed time.Duration
	for {
		progressed, err := attempt()
		if !errors.Is(err, errNetwork) {
			return err
		}
		if progressed {
			failures, delayed = 0, 0
		}
		pause := retryDelay << failures
		if e, _ := errors.AsType[delayError](err); e.delay > 0 {
			pause = e.delay + time.Second // the headers are rounded to seconds
			if delayed += pause; c.hasFallback || delayed > maxDelay {
				return fmt.Errorf("%w; it asks for a retry in %v", err, e.delay)
			}
			c.log("warning: %v; retrying in %v, as it asks", err, pause)
		} else if failures++; failures == maxAttempts {
			return err
		}
		for ; pause > 0; pause -= tickInterval {
			progress.Tick(ctx) // a bounded wait is not a stall
			if err := progress.Sleep(ctx, min(pause, tickInterval)); err != nil {
				return err
			}
		}
	}
}
