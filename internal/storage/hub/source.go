package hub

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
)

// fileSource requests ranges of one file. If the Hub redirects them to a CDN, later ranges go
// there directly: a request to the Hub for each would exceed its rate limit.
type fileSource struct {
	client *client
	path   string

	mu         sync.Mutex
	redirected bool   // the Hub sent a request to another origin
	location   string // the signed URL on the CDN; empty until it is resolved
	rejected   int    // consecutive locations that did not work
}

// maxRejectedLocations is the number of unusable URLs after which all ranges go through the Hub.
const maxRejectedLocations = 3

func (s *fileSource) get(ctx context.Context, part byteRange, read bodyReader) error {
	location, err := s.locate(ctx)
	if err != nil {
		return err
	}
	if location != "" {
		err := s.client.do(ctx, request{url: location, part: part}, read)
		_, expired := errors.AsType[rejection](err)
		expired = expired || errors.Is(err, errNoRanges) // S3 answers an expired token with 400
		s.mu.Lock()
		if err == nil {
			s.rejected = 0
		} else if s.location == location { // the Hub may name another server
			s.location = ""
			if expired {
				s.rejected++
			}
		}
		s.mu.Unlock()
		if !expired {
			return err
		}
	}
	return s.client.do(ctx, request{url: s.client.endpoint + s.path, part: part}, func(body io.Reader, resp *http.Response) error {
		s.mu.Lock()
		s.redirected = !s.client.isEndpoint(resp.Request.URL)
		s.mu.Unlock()
		return read(body, resp)
	})
}

// locate returns the file's URL on the CDN, or "" to go through the Hub. It asks without a
// range, because a signature may be valid only for the range that was requested.
func (s *fileSource) locate(ctx context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.location != "" || !s.redirected || s.rejected >= maxRejectedLocations {
		return s.location, nil
	}
	err := s.client.do(ctx, request{url: s.client.endpoint + s.path, stayOnHub: true}, func(io.Reader, *http.Response) error { return nil })
	if redirect, ok := errors.AsType[rejection](err); ok {
		if target, err := redirect.response.Location(); err == nil {
			s.location = target.String()
			return s.location, nil
		}
	} else if err != nil {
		return "", err
	}
	s.rejected++
	return "", nil
}
