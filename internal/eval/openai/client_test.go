package openai

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const testKey = "sk-0123456789"

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestCompleteFailures(t *testing.T) {
	const backoff = 7 * firstRetryDelay
	for name, c := range map[string]struct {
		status           int // 0 never responds
		retryAfter, body string
		attempts         int
		elapsed          time.Duration
		want             string
	}{
		"overloaded":       {503, "", "busy", 4, backoff, `"busy" (4 attempts)`},
		"Retry-After":      {429, "20", "", 4, time.Minute, "status 429"},
		"Retry-After date": {429, "Sat, 01 Jan 2000 00:00:30 GMT", "", 4, 33 * time.Second, "status 429"},
		"long Retry-After": {429, "3600", "", 1, 0, "asks to wait 1h"},
		"timeout":          {0, "", "", 4, 4*time.Second + backoff, "no response within 1s"},
		"echoed key":       {401, "", `{"error": {"message": "bad ` + testKey + `"}}`, 1, 0, `"bad REDACTED"; set GOFSDP_SERVER_KEY`},
		"redirect":         {307, "", "", 1, 0, "is not followed"},
		"too large":        {200, "", strings.Repeat(" ", maxResponseBytes+1), 1, 0, "larger than 8"},
		"web page":         {200, "", "<html>", 1, 0, "not JSON"},
		"no choices":       {200, "", `{"choices": []}`, 1, 0, "no finished reply"},
		"aborted":          {200, "", `{"choices": [{"text": "a", "finish_reason": "abort"}]}`, 1, 0, "no finished reply"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client, err := New("http://server.invalid/v1/", testKey+"\n", time.Second)
				if err != nil {
					t.Fatal(err)
				}
				attempts, start := 0, time.Now()
				client.http.Transport = roundTripper(func(r *http.Request) (*http.Response, error) {
					attempts++
					if r.URL.String() != "http://server.invalid/v1/completions" || r.Header.Get("Authorization") != "Bearer "+testKey {
						t.Errorf("request to %v with %v", r.URL, r.Header)
					}
					if c.status == 0 {
						<-r.Context().Done()
						return nil, r.Context().Err()
					}
					header := http.Header{"Retry-After": {c.retryAfter}, "Location": {"http://other.invalid/"}}
					return &http.Response{StatusCode: c.status, Header: header, Body: io.NopCloser(strings.NewReader(c.body))}, nil
				})
				_, err = client.Complete(t.Context(), Request{Prompt: "Q"})
				if err == nil || !strings.Contains(err.Error(), c.want) || attempts != c.attempts || time.Since(start) != c.elapsed {
					t.Errorf("got %v after %d attempts and %v", err, attempts, time.Since(start))
				}
			})
		})
	}
}

func TestNewRejectsURLsWithoutPrintingThem(t *testing.T) {
	for _, url := range []string{"", "secret:8000/v1", "ftp://secret", "http://me:secret@host/v1", "http://host/v1?key=secret"} {
		if _, err := New(url, "", 0); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", url, err)
		}
	}
}
