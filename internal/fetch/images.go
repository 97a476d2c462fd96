package fetch

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// fetchImages downloads the images that the rows refer to, for each image folder of s that is on S3, and points that
// setting at the local copy. The data files in lists must already be on this machine.
func fetchImages(ctx context.Context, s *data.Settings, lists []pathList, log func(string, ...any)) error {
	for _, in := range configkey.Inputs(s, configkey.Images) {
		uri := in.One
		if !store.IsURI(*uri) {
			continue
		}
		objects, err := imageObjects(ctx, *uri, lists)
		if err != nil {
			return fmt.Errorf("data.%s: %w", in.Key, err)
		}
		root, err := download(ctx, s.CacheDir, objects, log)
		*uri = localPath(root, *uri)
		if err == nil {
			err = os.MkdirAll(*uri, 0o777) // the rows then report their missing images
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// imageObjects returns the objects below a prefix that rows name, or all if some rows are not on this machine.
func imageObjects(ctx context.Context, uri string, lists []pathList) ([]store.Object, error) {
	objects, err := listPrefix(ctx, uri)
	if err != nil {
		return nil, err
	} else if len(objects) == 0 {
		return nil, fmt.Errorf("%s does not exist; name the prefix that the images' paths start at", uri)
	}
	unnamed := map[string]bool{}
	for _, o := range objects {
		unnamed[o.Name] = true
	}
	for _, l := range lists {
		l.settings.Path = *l.paths
		if len(*l.paths) == 0 {
			continue
		}
		isLocal := !slices.ContainsFunc(*l.paths, func(p string) bool { return strings.Contains(p, "://") }) &&
			l.settings.VisitFileNames(ctx, func(name string) {
				name = strings.TrimPrefix(name, "file://")
				delete(unnamed, path.Clean(name))
				delete(unnamed, path.Clean(strings.ReplaceAll(strings.TrimSpace(name), `\`, "/")))
			})
		if !isLocal {
			return objects, ctx.Err()
		}
	}
	return slices.DeleteFunc(objects, func(o store.Object) bool { return unnamed[o.Name] }), ctx.Err()
}
