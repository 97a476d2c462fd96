package fetch

import (
	"context"
	"slices"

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
