package upload

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
)

// Upload is one attempt to send a manifest's parts to the server of Receive.
type Upload struct {
	// Stored is how many bytes of the files the server had when the attempt began.
	Stored int64

	manifest *Manifest
	server   results.Remote
	missing  map[string]int64 // bytes of the files by digest; a part may occur several times
}

// NewUpload asks the server which parts it has.
func (m *Manifest) NewUpload(ctx context.Context, server results.Remote) (*Upload, error) {
	var index strings.Builder
	if err := server.Do(ctx, http.MethodGet, results.ProbePath, nil, &index); err != nil {
		return nil, err
	}
	u := &Upload{manifest: m, server: server, missing: map[string]int64{}}
	total := Size(m.Files)
	for i, name := range m.Parts {
		u.missing[name] += min(partSize, total-int64(i)*partSize)
	}
	for name := range strings.FieldsSeq(index.String()) {
		u.Stored += u.missing[name]
		delete(u.missing, name)
	}
	return u, nil
}

// Send uploads the missing parts, unless the head has no room for them. It calls progress after each,
// one call at a time, with the bytes that the server has so far.
func (u *Upload) Send(ctx context.Context, progress func(bytes int64)) error {
	if err := u.checkSpace(ctx); err != nil {
		return err
	}
	var mu sync.Mutex
	stored := u.Stored
	requests, sending := errgroup.WithContext(ctx) // a failure lets the parts that are on their way arrive
	requests.SetLimit(parallel)
	err := u.manifest.eachPart(func(i int, part []byte) error {
		name := u.manifest.Parts[i]
		size, isMissing := u.missing[name]
		if !isMissing {
			return sending.Err()
		}
		delete(u.missing, name)
		part = bytes.Clone(part)
		requests.Go(func() error {
			if err := u.server.Do(ctx, http.MethodPut, "/part/"+name, part, io.Discard); err != nil {
				if digest(part) != name {
					return errChanged
				}
				return restoreCause(err)
			}
			mu.Lock()
			defer mu.Unlock()
			stored += size
			progress(stored)
			return nil
		})
		return sending.Err()
	})
	return cmp.Or(requests.Wait(), err)
}

// checkSpace returns an error only if the server reports a lack of space. That of v0.7.0 has no such check.
func (u *Upload) checkSpace(ctx context.Context) error {
	var missing int64
	for _, size := range u.missing {
		missing += min(size, partSize)
	}
	path := fmt.Sprintf("/space?missing=%d&unpacked=%d", missing, Size(u.manifest.Files))
	if err := restoreCause(u.server.Do(ctx, http.MethodGet, path, nil, io.Discard)); errors.Is(err, ErrNoSpace) {
		return err
	}
	return nil
}

// restoreCause turns a response back into the server's ErrNoSpace or errDamaged. It returns other errors unchanged.
func restoreCause(err error) error {
	response, ok := errors.AsType[*results.StatusError](err)
	if !ok {
		return err
	}
	if detail, found := strings.CutPrefix(response.Message, text.NoRoomForInputs); found {
		return fmt.Errorf("%w%s", ErrNoSpace, detail)
	}
	if detail, found := strings.CutPrefix(response.Message, text.DamagedPart); found {
		return fmt.Errorf("%w%s", errDamaged, detail)
	}
	return err
}

// Discard makes the server of Receive remove all parts.
func Discard(ctx context.Context, server results.Remote) error {
	return server.Do(ctx, http.MethodPost, "/discard", nil, io.Discard)
}
