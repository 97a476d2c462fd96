package parts

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/results"
	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// Receive stores the parts that the client with the token sends. It listens and ends like results.Serve.
func Receive(ctx context.Context, host, dir, tokenDigest string, out io.Writer) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return results.ServeClient(ctx, host, filepath.Base(dir), tokenDigest, out, results.Routes{
		"GET " + results.ProbePath: func(w http.ResponseWriter, _ *http.Request) error {
			entries, err := os.ReadDir(dir)
			for _, e := range entries {
				fmt.Fprintln(w, e.Name())
			}
			return err
		},
		"PUT /part/{digest}": func(w http.ResponseWriter, r *http.Request) error {
			part, err := io.ReadAll(http.MaxBytesReader(w, r.Body, partSize))
			if err != nil {
				return err
			}
			name := digest(part)
			if name != r.PathValue("digest") {
				return errors.New("the part was damaged on its way")
			}
			if err := atomicfile.Write(filepath.Join(dir, name), part, 0o600); err != nil {
				return fmt.Errorf("%w; free the head's disk, or raise --head-disk", err)
			}
			return nil
		},
	})
}

// Send uploads the parts that the server of Receive lacks. It calls progress after each, one call at a time,
// with the bytes that the server has so far.
func (m *Manifest) Send(ctx context.Context, server results.Remote, progress func(bytes int64)) error {
	var index strings.Builder
	if err := server.Do(ctx, http.MethodGet, results.ProbePath, nil, &index); err != nil {
		return err
	}
	turn := make(chan struct{}, 1) // to call progress
	var done atomic.Int64
	stored := strings.Fields(index.String())
	requests, ctx := errgroup.WithContext(ctx)
	requests.SetLimit(parallel)
	err := m.eachPart(func(i int, part []byte) error {
		if slices.Contains(stored, m.Parts[i]) {
			done.Add(int64(len(part)))
			return ctx.Err()
		}
		part, stored = bytes.Clone(part), append(stored, m.Parts[i])
		requests.Go(func() error {
			if err := server.Do(ctx, http.MethodPut, "/part/"+m.Parts[i], part, io.Discard); err != nil {
				if digest(part) != m.Parts[i] {
					return errChanged
				}
				return err
			}
			turn <- struct{}{}
			progress(done.Add(int64(len(part))))
			<-turn
			return nil
		})
		return ctx.Err()
	})
	return cmp.Or(requests.Wait(), err)
}
