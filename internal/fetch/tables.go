package fetch

import (
	"context"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// uncommittedETag marks an object that is cached as an empty file, without a request. Its writer may delete it at
// any time, and package data needs only its name, to report that it is skipped.
const uncommittedETag = "uncommitted"

func isUncommitted(o store.Object) bool { return o.ETag == uncommittedETag }

// filterTableFiles removes a table's log from the objects that uri selects, and marks the uncommitted ones.
func filterTableFiles(uri string, objects []store.Object) []store.Object {
	hasParquet := false
	for i, o := range objects {
		hasParquet = hasParquet || dataset.IsParquet(o.URI)
		if dataset.IsUncommitted(uri, o.URI) {
			objects[i] = store.Object{URI: o.URI, Name: o.Name, ETag: uncommittedETag}
		}
	}
	return slices.DeleteFunc(objects, func(o store.Object) bool { return hasParquet && dataset.IsTableMetadata(uri, o.URI) })
}

// checkTables refuses the objects that uri has selected if they belong to tables with a history. log may be nil.
func checkTables(ctx context.Context, s data.Settings, uri string, selected []store.Object, log func(string, ...any)) error {
	var files []string
	for _, o := range selected {
		files = append(files, o.URI)
	}
	if !slices.ContainsFunc(files, dataset.IsParquet) {
		return nil
	}
	prefix, _ := splitGlob(uri)
	listed, err := listPrefix(ctx, prefix)
	below := map[string][]string{}
	for _, o := range listed {
		dir := store.Join(o.URI, "..")
		below[dir] = append(below[dir], path.Base(o.URI))
	}
	list := func(dir string) (names []string) {
		// The role may have no access above the prefix, so a failed request only ends the search.
		if strings.HasPrefix(dir, store.Join(prefix)+"/") || store.IsRequestError(err) {
			return below[dir]
		}
		var entries []store.Object
		entries, err = store.ReadDir(ctx, dir)
		for _, e := range entries {
			names = append(names, e.Name)
		}
		return names
	}
	return s.CheckTables(ctx, dataset.TableProblems(files, list), log)
}
