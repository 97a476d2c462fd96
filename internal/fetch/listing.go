package fetch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Listing fixes which remote files a run reads, so that all of its nodes and attempts get the same.
type Listing struct {
	Revisions Revisions                 // of the Hub datasets
	Objects   map[string]store.Object   // that are named directly, by URI
	Prefixes  map[string][]store.Object // by URI
	Stale     map[string]string         // by URI, what has happened to a listed object since
	Ignored   map[string][]string       // by the path of a dataset, the sorted URIs that are newer than the run

	recording bool
}

// What Listing.Stale says of an object.
const (
	objectChanged = "has changed"
	objectDeleted = "has been deleted"
)

func staleError(uri, what string) error {
	return fmt.Errorf("%s %s since the run listed its inputs; restore it, or resume the run, which compares their contents", uri, what)
}

type listingKey struct{}

// WithListing returns a context in which this package downloads the files of l, and ignores newer ones.
func WithListing(ctx context.Context, l *Listing) context.Context {
	return context.WithValue(ctx, listingKey{}, l)
}

func listingOf(ctx context.Context) *Listing {
	if l, ok := ctx.Value(listingKey{}).(*Listing); ok {
		return l
	}
	return &Listing{}
}

// ListS3 lists those of the inputs that are on S3. It fails only if an outage hides the data:
// the downloads report all other errors, and a resumed run may not need its model.
func ListS3(ctx context.Context, inputs []configkey.Input) (*Listing, error) {
	l := &Listing{Objects: map[string]store.Object{}, Prefixes: map[string][]store.Object{}, recording: true}
	ctx = WithListing(ctx, l)
	for _, in := range inputs {
		for _, uri := range in.Values() {
			var err error
			switch {
			case !store.IsURI(uri):
			case in.Kind&configkey.Datasets != 0:
				_, err = dataSelector(func(string) bool { return true }).objects(ctx, uri)
			case in.Kind == configkey.Tokenizer:
				_, err = tokenizerObjects(ctx, uri)
			case in.Kind == configkey.Template:
				_, err = templateObjects(ctx, uri)
			default:
				_, err = listPrefix(ctx, uri)
			}
			if store.IsOutage(err) && in.Kind&configkey.Data != 0 {
				return nil, fmt.Errorf("%s: %w", in.Key, err)
			}
		}
	}
	l.recording = false
	return l, ctx.Err()
}

// FindStale compares l with S3. Downloading a stale object then fails even if it is cached, so the
// result does not depend on which nodes were replaced. A request that fails proves nothing.
// It returns the current listing of the prefixes.
func (l *Listing) FindStale(ctx context.Context) *Listing {
	current := &Listing{Prefixes: map[string][]store.Object{}}
	l.Stale = map[string]string{}
	compare := func(was, now store.Object) {
		if now.URI == "" {
			l.Stale[was.URI] = objectDeleted
		} else if !sameVersion(was, now) {
			l.Stale[was.URI] = objectChanged
		}
	}
	for uri, was := range l.Objects {
		if now, err := store.Head(ctx, uri); err == nil || errors.Is(err, fs.ErrNotExist) {
			compare(was, now)
		}
		progress.Tick(ctx)
	}
	for uri, listed := range l.Prefixes {
		objects, err := store.List(ctx, uri)
		if err != nil {
			continue
		}
		current.Prefixes[uri] = objects
		now := make(map[string]store.Object, len(objects))
		for _, o := range objects {
			now[o.URI] = o
		}
		for _, was := range listed {
			compare(was, now[was.URI])
		}
	}
	return current
}

func sameVersion(a, b store.Object) bool { return a.ETag == b.ETag && a.Size == b.Size }

// listPrefix is store.List, unless the context's listing has the answer. The caller may change the result.
func listPrefix(ctx context.Context, uri string) ([]store.Object, error) {
	l := listingOf(ctx)
	if objects, ok := l.Prefixes[store.Join(uri)]; ok {
		return slices.Clone(objects), nil
	}
	objects, err := store.List(ctx, uri)
	if err == nil && l.recording {
		l.Prefixes[store.Join(uri)] = slices.Clone(objects)
	}
	return objects, err
}

// headObject is store.Head, unless the context's listing has the answer.
func headObject(ctx context.Context, uri string) (store.Object, error) {
	l := listingOf(ctx)
	if o, ok := l.Objects[uri]; ok {
		return o, nil
	}
	o, err := store.Head(ctx, uri)
	if err == nil && l.recording {
		l.Objects[uri] = o
	}
	return o, err
}
