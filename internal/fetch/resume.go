package fetch

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Change is the difference between the objects that one path of a dataset selects in two listings.
type Change struct {
	Key, Path                string
	Added, Modified, Deleted []string // sorted URIs
}

// ChangesSince compares the datasets of s and task, which is train.task.path, with an earlier listing.
// It leaves out the paths that select nothing in one of the listings.
func (l *Listing) ChangesSince(ctx context.Context, earlier *Listing, s data.Settings, task []string) (changes []Change) {
	for _, list := range pathLists(&s, &task) {
		for _, uri := range *list.paths {
			was, now := earlier.selection(ctx, list, uri), l.selection(ctx, list, uri)
			if len(was) == 0 || len(now) == 0 {
				continue
			}
			c := Change{Key: list.key, Path: uri}
			for name, o := range now {
				if before, ok := was[name]; !ok {
					c.Added = append(c.Added, name)
				} else if !sameVersion(before, o) {
					c.Modified = append(c.Modified, name)
				}
			}
			for name := range was {
				if _, ok := now[name]; !ok {
					c.Deleted = append(c.Deleted, name)
				}
			}
			slices.Sort(c.Added)
			slices.Sort(c.Modified)
			slices.Sort(c.Deleted)
			changes = append(changes, c)
		}
	}
	return changes
}

// selection returns the committed objects that uri selects in l, by URI. It is empty if l does not cover uri.
func (l *Listing) selection(ctx context.Context, list pathList, uri string) map[string]store.Object {
	prefix, _ := splitGlob(uri)
	if _, isObject := l.Objects[store.Join(uri)]; !isObject && l.Prefixes[store.Join(prefix)] == nil {
		return nil
	}
	objects, _ := dataSelector(list.settings.Includes).objects(WithListing(ctx, l), uri) // the download reports any error
	selected := map[string]store.Object{}
	for _, o := range slices.DeleteFunc(objects, isUncommitted) {
		selected[o.URI] = o
	}
	return selected
}

// ListingFile keeps a run's Listing in its directory, as gzipped JSON.
const ListingFile = "logs/inputs.json.gz"

// WithoutNewObjects returns a context in which the datasets of s and task lack the objects that they have gained since
// the run in dir listed them. After any error it returns ctx, so the caller must compare the contents with the run's.
func WithoutNewObjects(ctx context.Context, dir string, s data.Settings, task []string) context.Context {
	var earlier Listing
	saved, _ := store.ReadFile(ctx, store.Join(dir, ListingFile)) // a run without remote inputs has none
	if r, err := gzip.NewReader(bytes.NewReader(saved)); err != nil || json.NewDecoder(r).Decode(&earlier) != nil {
		return ctx
	}
	now, err := ListS3(ctx, append(configkey.Inputs(&s, configkey.Datasets), configkey.Input{Kind: configkey.Task, List: &task}))
	if err != nil {
		return ctx
	}
	for _, c := range now.ChangesSince(ctx, &earlier, s, task) {
		if len(c.Deleted) == 0 { // otherwise they may have moved
			now.IgnoreAdded(c)
		}
	}
	return WithListing(ctx, now)
}

// IgnoreAdded makes the path of c select none of the added objects.
func (l *Listing) IgnoreAdded(c Change) {
	if l.Ignored == nil {
		l.Ignored = map[string][]string{}
	}
	path := store.Join(c.Path)
	l.Ignored[path] = append(l.Ignored[path], c.Added...)
	slices.Sort(l.Ignored[path])
}

func (l *Listing) withoutIgnored(uri string, objects []store.Object) []store.Object {
	ignored := l.Ignored[store.Join(uri)]
	return slices.DeleteFunc(objects, func(o store.Object) bool {
		_, found := slices.BinarySearch(ignored, o.URI)
		return found
	})
}
