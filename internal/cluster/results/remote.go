package results

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"
)

// stallTimeout is how long a response may deliver no data.
const stallTimeout = time.Minute

// ProbePath is a path for which a server answers at once, with or without a token.
const ProbePath = "/index"

// Remote is the Source that [Serve] offers.
type Remote struct {
	URL   string
	HTTP  *http.Client
	Token string
}

// StatusError is an unexpected response, from the server or from a proxy before it.
type StatusError struct {
	Code    int
	Message string
}

func (e *StatusError) Error() string { return fmt.Sprintf("HTTP %d: %s", e.Code, e.Message) }

// Close asks the server to exit.
func (r Remote) Close(ctx context.Context) {
	_ = r.Do(ctx, http.MethodPost, "/stop", nil, io.Discard) // otherwise it exits when idle
}

func (r Remote) list(ctx context.Context) (files []File, _ error) {
	var body bytes.Buffer
	if err := r.Do(ctx, http.MethodGet, "/index", nil, &body); err != nil {
		return nil, err
	}
	return files, json.Unmarshal(body.Bytes(), &files)
}

var errChecksum = errors.New("its SHA-256 differs from the original's")

func (r Remote) download(ctx context.Context, f File, current, staged string, m *meter) error {
	query := "?" + url.Values{"name": {f.Name}, "size": {strconv.FormatInt(f.Size, 10)}}.Encode()
	if info, err := os.Stat(current); err == nil && info.Size() == f.Size {
		if want, err := r.digest(ctx, query); err != nil {
			return err
		} else if hasDigest(current, f.Size, want) {
			m.skip(f.Size)
			return os.RemoveAll(staged)
		}
	}
	file, err := os.OpenFile(staged, os.O_RDWR|os.O_CREATE, 0o666)
	if err != nil {
		return err
	}
	defer file.Close()
	h := sha256.New()
	have, err := io.Copy(h, file)
	if err != nil {
		return err
	}
	m.skip(have)
	if have < f.Size {
		if err := r.request(ctx, http.MethodGet, "/file"+query, nil, have, io.MultiWriter(file, h, m)); err != nil {
			return err
		}
	}
	if want, err := r.digest(ctx, query); err != nil {
		return err
	} else if fmt.Sprintf("%x", h.Sum(nil)) != want {
		return errors.Join(errChecksum, os.Remove(staged))
	}
	return errors.Join(file.Sync(), file.Close())
}

// digest returns a file's SHA-256. A response that a proxy has cut is an error rather than a
// mismatch, which would discard the download.
func (r Remote) digest(ctx context.Context, query string) (string, error) {
	var body strings.Builder
	err := r.Do(ctx, http.MethodGet, "/sha256"+query, nil, &body)
	digest := strings.TrimSpace(body.String())
	if err == nil && len(digest) != 2*sha256.Size {
		err = fmt.Errorf("the server sent %.200q instead of a SHA-256", digest)
	}
	return digest, err
}

func hasDigest(path string, size int64, want string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	h := sha256.New()
	n, err := io.Copy(h, file)
	return err == nil && n == size && fmt.Sprintf("%x", h.Sum(nil)) == want
}

// Do sends a request with a body of a few megabytes or none, and copies that of the response to w.
func (r Remote) Do(ctx context.Context, method, path string, body []byte, w io.Writer) error {
	return r.request(ctx, method, path, body, 0, w)
}

// request copies a response's body, from offset on, to w.
func (r Remote) request(ctx context.Context, method, path string, body []byte, offset int64, w io.Writer) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := stallTimeout * time.Duration(1+len(body)>>20)
	stall := time.AfterFunc(timeout, func() { cancel(fmt.Errorf("no data for %v", timeout)) })
	defer stall.Stop()
	request, err := http.NewRequestWithContext(ctx, method, r.URL+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set(tokenHeader, r.Token)
	want := http.StatusOK
	if offset > 0 {
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-", offset))
		want = http.StatusPartialContent
	}
	response, err := r.HTTP.Do(request)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	} else if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != want {
		message, _ := io.ReadAll(io.LimitReader(response.Body, 400))
		return &StatusError{response.StatusCode, string(bytes.TrimSpace(message))}
	}
	_, err = io.CopyBuffer(watchedWriter{w, stall}, response.Body, make([]byte, 256<<10))
	return err
}

// watchedWriter restarts a stall timer after each write.
type watchedWriter struct {
	io.Writer
	stall *time.Timer
}

func (w watchedWriter) Write(p []byte) (int, error) {
	defer w.stall.Reset(stallTimeout)
	return w.Writer.Write(p)
}
