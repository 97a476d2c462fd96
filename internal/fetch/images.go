package fetch

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// localCopy is a download of objects, and the settings that point into it.
type localCopy struct {
	root    string
	objects []store.Object
	paths   []*string
}

// moveTo points the settings at another download, which has the same objects and more.
func (c *localCopy) moveTo(root string, objects []store.Object) {
	for _, p := range c.paths {
		*p = root + strings.TrimPrefix(*p, c.root)
	}
	c.root, c.objects = root, objects
}

// fetchImages downloads the images that the rows refer to, for each image folder of s that is on S3, and points that
// setting at the local copy. The data files in lists must already be on this machine.
func fetchImages(ctx context.Context, s *data.Settings, lists []pathList, rows *localCopy, log func(string, ...any)) error {
	for _, in := range configkey.Inputs(s, configkey.Images) {
		uri := in.One
		if !store.IsURI(*uri) {
			continue
		}
		objects, err := imageObjects(ctx, *uri, lists)
		heldOut, heldOutErr := heldOutImages(ctx, *uri, rows.objects, lists)
		if err := cmp.Or(err, heldOutErr); err != nil {
			return fmt.Errorf("data.%s: %w", in.Key, err)
		}
		if heldOut != nil { // imageref.ForSplit needs the rows and all images in one tree
			objects = slices.Concat(objects, heldOut, rows.objects)
		}
		root, err := download(ctx, s.CacheDir, slices.Clone(objects), log)
		*uri = localPath(root, *uri)
		if heldOut != nil {
			rows.moveTo(root, objects)
			rows.paths = append(rows.paths, uri)
		}
		if err == nil {
			err = os.MkdirAll(*uri, 0o777) // the rows then report their missing images
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// heldOutImages returns the objects of the prefixes that stand for uri in held-out splits, as test/images does for train/images.
func heldOutImages(ctx context.Context, uri string, rows []store.Object, lists []pathList) (all []store.Object, _ error) {
	seen := map[string]bool{}
	for _, o := range rows {
		folder := store.Join(o.URI, "..")
		rest, ok := imageref.BelowTrainingSplit(localPath("/", uri), localPath("/", folder))
		if !ok || seen[folder] {
			continue
		}
		seen[folder] = true
		objects, err := listPrefix(ctx, store.Join(folder, rest))
		if err == nil {
			objects, err = namedObjects(ctx, objects, lists)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, objects...)
	}
	return all, nil
}

// imageObjects returns the objects below a prefix that rows name, or all if some rows are not on this machine.
func imageObjects(ctx context.Context, uri string, lists []pathList) ([]store.Object, error) {
	objects, err := listPrefix(ctx, uri)
	if err != nil {
		return nil, err
	} else if len(objects) == 0 {
		return nil, fmt.Errorf("%s does not exist; name the prefix that the images' paths start at", uri)
	}
	return namedObjects(ctx, objects, lists)
}

// namesOf returns the texts by which a row may refer to an object: its name, also without the extension, or its folder of frames.
func namesOf(o store.Object) []string {
	return []string{o.Name, strings.TrimSuffix(o.Name, path.Ext(o.Name)), path.Dir(o.Name)}
}

func namedObjects(ctx context.Context, objects []store.Object, lists []pathList) ([]store.Object, error) {
	unnamed := map[string]bool{}
	for _, o := range objects {
		for _, name := range namesOf(o) {
			unnamed[name] = true
		}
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
	unnamed["."] = true // any empty text
	isNamed := func(name string) bool { return !unnamed[name] }
	return slices.DeleteFunc(objects, func(o store.Object) bool { return !slices.ContainsFunc(namesOf(o), isNamed) }), ctx.Err()
}
