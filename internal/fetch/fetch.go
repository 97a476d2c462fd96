// Package fetch downloads inputs from the Hub or S3, so that the packages which read them
// need only local files. It must not know what a run does with them.
package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Model downloads a model, or an adapter and its base, if they are remote. It returns the
// name for peft.Resolve. cacheDir is data.cache_dir.
func Model(ctx context.Context, name, cacheDir string, o hub.Options) (string, error) {
	return ModelWithBase(ctx, name, "", cacheDir, o)
}

// ModelWithBase is Model with base, unless that is empty, in place of the one that an adapter records.
func ModelWithBase(ctx context.Context, name, base, cacheDir string, o hub.Options) (string, error) {
	name, err := modelFiles(ctx, name, cacheDir, o)
	if err != nil {
		return name, err
	}
	return withBase(ctx, name, base, cacheDir, o)
}

// modelFiles downloads the files under one name.
func modelFiles(ctx context.Context, name, cacheDir string, o hub.Options) (string, error) {
	if !store.IsURI(name) {
		return name, hub.Fetch(ctx, name, o)
	}
	objects, err := modelObjects(ctx, name, o.Weights)
	var root string
	if err == nil {
		root, err = download(ctx, cacheDir, objects, o.Log)
	}
	if err != nil {
		return "", exit.User(fmt.Errorf("model: %w", err))
	}
	return localPath(root, name), nil
}

func modelObjects(ctx context.Context, uri string, weights bool) ([]store.Object, error) {
	objects, err := listPrefix(ctx, uri)
	has := func(name string) bool {
		return slices.ContainsFunc(objects, func(o store.Object) bool { return o.Name == name })
	}
	switch {
	case err != nil:
		return nil, err
	case hfcache.IsAdapter(has):
		return slices.DeleteFunc(objects, func(o store.Object) bool {
			return !isMetadata(o.Name) && !hfcache.IsNotice(o.Name) && !slices.Contains(hfcache.AdapterFiles, o.Name)
		}), nil
	case !has(hfcache.ConfigFile) && has("model/"+hfcache.ConfigFile):
		return nil, fmt.Errorf("%s has no %s; did you mean %s?", uri, hfcache.ConfigFile, store.Join(uri, "model"))
	case !has(hfcache.ConfigFile) && has("adapter/"+hfcache.AdapterConfigFile):
		return nil, fmt.Errorf("%s has no %s; did you mean %s?", uri, hfcache.ConfigFile, store.Join(uri, "adapter"))
	case (weights || !has(hfcache.ConfigFile)) && !has(hfcache.WeightsFile) && !has(hfcache.IndexFile) &&
		slices.ContainsFunc(objects, func(o store.Object) bool { return path.Base(o.Name) == hfcache.CheckpointShard }):
		return nil, hfcache.CheckpointError(uri)
	case !has(hfcache.ConfigFile):
		return nil, fmt.Errorf("%s has no %s; name the prefix of a model in Hugging Face's layout", uri, hfcache.ConfigFile)
	case weights && !has(hfcache.WeightsFile) && !has(hfcache.IndexFile):
		return nil, fmt.Errorf("%s has neither %s nor %s; upload the weights as safetensors"+hfcache.FreshHint, uri, hfcache.WeightsFile, hfcache.IndexFile)
	}
	return slices.DeleteFunc(objects, func(o store.Object) bool {
		isWeights := o.Name == hfcache.IndexFile || path.Dir(o.Name) == "." && path.Ext(o.Name) == ".safetensors"
		return !(isMetadata(o.Name) || hfcache.IsNotice(o.Name) || hfcache.IsNestedAdapterConfig(o.Name) || weights && isWeights)
	}), nil
}

func isMetadata(name string) bool { return slices.Contains(hfcache.MetadataFiles, name) }

// Data downloads the s3:// and hf:// paths in s and in task, which is train.task.path or
// nil, and replaces them with local ones; likewise the chat template and the images' root. It does not modify
// the original slices.
func Data(ctx context.Context, s *data.Settings, task *[]string, log func(string, ...any)) error {
	return PinnedData(ctx, s, task, nil, log)
}

// PinnedData is Data with Hub datasets at the commits that PinData returned.
func PinnedData(ctx context.Context, s *data.Settings, task *[]string, pins Revisions, log func(string, ...any)) error {
	return fetchData(ctx, s, pathLists(s, task), pins, log)
}

// EvalData is Data for an s.Path that is only evaluated, and so means a dataset's test split.
func EvalData(ctx context.Context, s *data.Settings, log func(string, ...any)) error {
	return fetchData(ctx, s, []pathList{{"data.path", &s.Path, dataset.Testing, *s}}, listingOf(ctx).Revisions, log)
}

func fetchData(ctx context.Context, s *data.Settings, lists []pathList, pins Revisions, log func(string, ...any)) (err error) {
	if s.ChatTemplate, err = ChatTemplate(ctx, s.ChatTemplate, s.CacheDir, log); err != nil {
		return err
	}
	h := newHubReader(pins, log)
	if err := sampleLarge(ctx, s.CacheDir, lists, h); err != nil {
		return err
	}
	if err := eachURI(ctx, lists, func(l pathList, u dataset.URI) ([]string, error) { return h.download(ctx, l, u) }); err != nil {
		return err
	}
	var objects []store.Object
	var uris []*string
	var errs []error
	add := func(key string, uri *string, list func(context.Context, string) ([]store.Object, error)) {
		if store.IsURI(*uri) {
			found, err := list(ctx, *uri)
			objects = append(objects, found...)
			uris = append(uris, uri)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", key, err))
			}
		}
	}
	for _, l := range lists {
		*l.paths = slices.Clone(*l.paths)
		for i := range *l.paths {
			add(l.key, &(*l.paths)[i], func(ctx context.Context, uri string) ([]store.Object, error) {
				return l.checkedObjects(ctx, uri, log)
			})
		}
	}
	add("data.tokenizer", &s.Tokenizer, tokenizerObjects)
	rows := localCopy{objects: objects, paths: uris}
	if err = errors.Join(errs...); err == nil && len(uris) > 0 {
		rows.root, err = download(ctx, s.CacheDir, objects, log)
		for _, uri := range uris {
			*uri = localPath(rows.root, *uri)
		}
	}
	if err == nil {
		err = fetchImages(ctx, s, lists, &rows, log)
	}
	return exit.User(err)
}

// checkedObjects returns the objects to download for uri, unless they would be read wrongly or lack many of its rows.
func (l pathList) checkedObjects(ctx context.Context, uri string, log func(string, ...any)) ([]store.Object, error) {
	found, err := dataSelector(l.settings.Includes).objects(ctx, uri)
	err = cmp.Or(err, checkTables(ctx, l.settings, uri, found, log))
	if err != nil || l.use == dataset.Validation || found[0].Name == "" { // only listed objects have a name
		return found, err
	}
	all, err := dataSelector(func(string) bool { return true }).objects(ctx, uri)
	if err != nil {
		return nil, err
	}
	var folder []data.FolderFile
	copied := map[string]bool{}
	for _, o := range found {
		copied[o.URI] = true
	}
	for _, o := range all {
		contents := io.NewSectionReader(o.ReaderAt(ctx), 0, o.Size)
		folder = append(folder, data.FolderFile{Path: o.URI, Size: o.Size, Remote: contents, Copied: copied[o.URI]})
	}
	dir, _ := splitGlob(uri)
	return found, l.settings.CheckCopy(dir, folder, l.use)
}

// dataSelector reports whether package data would read a file that it finds in a directory.
type dataSelector func(baseName string) bool

// objects expands an object, a prefix or a glob.
func (includes dataSelector) objects(ctx context.Context, uri string) ([]store.Object, error) {
	named, err := headObject(ctx, strings.TrimRight(uri, "/"))
	if err != nil && strings.TrimRight(uri, "/") != store.Join(uri) {
		named, err = headObject(ctx, store.Join(uri))
	}
	// A prefix may have the name of an object. It wins if uri ends with a slash, or if the object is an empty directory marker.
	isObject := err == nil
	if isObject && named.Size > 0 && !strings.HasSuffix(uri, "/") {
		return []store.Object{named}, nil
	}
	// If Head failed for another reason than absence, List gives the better error.
	dir, pattern := splitGlob(uri)
	objects, err := listPrefix(ctx, dir)
	if err != nil {
		return nil, err
	}
	if len(objects) == 0 && isObject {
		return []store.Object{named}, nil
	}
	if len(objects) == 0 {
		if _, err := store.ReadFile(ctx, store.Join(dir)); store.IsRequestError(err) { // listing is allowed, but reading is not
			return nil, err
		}
		return nil, fmt.Errorf("%s does not exist; name an object, a prefix or a pattern", dir)
	}
	objects = slices.DeleteFunc(objects, func(o store.Object) bool {
		inDirectory := doublestar.MatchUnvalidated(path.Join(pattern, "**"), o.Name) &&
			!strings.Contains("/"+strings.TrimSuffix(o.Name, dataset.HiddenCard), "/.")
		return !(doublestar.MatchUnvalidated(pattern, o.Name) || inDirectory && includes(path.Base(o.Name)))
	})
	objects = filterTableFiles(uri, listingOf(ctx).withoutIgnored(uri, objects))
	if len(objects) == 0 {
		return nil, fmt.Errorf("%s matches no data file; name other files or extend data.include, to '*' for files without an extension "+
			"(download a folder per class of images first)", uri)
	}
	return objects, nil
}

// splitGlob returns the prefix to list for uri, and the pattern below it, which is "." if there is none.
func splitGlob(uri string) (dir, pattern string) {
	i := strings.IndexAny(uri, "*?[")
	if i < 0 {
		return uri, "."
	}
	i = strings.LastIndex(uri[:i], "/") + 1
	return uri[:i], path.Clean(uri[i:])
}

// tokenizerObjects returns a tokenizer file and, for a tokenizer.json, the settings beside it.
func tokenizerObjects(ctx context.Context, uri string) ([]store.Object, error) {
	tokenizer, err := headObject(ctx, uri)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s does not exist; name a tokenizer.json", uri)
	}
	if err != nil || path.Base(uri) != hfcache.TokenizerFile {
		return []store.Object{tokenizer}, err
	}
	objects, err := listPrefix(ctx, store.Join(uri, ".."))
	return slices.DeleteFunc(objects, func(o store.Object) bool { return !isMetadata(o.Name) }), err
}

// Dir returns a local directory with the files of dir that match pattern. A local dir is returned as is.
func Dir(ctx context.Context, dir, pattern string) (string, error) {
	if !store.IsURI(dir) {
		return dir, nil
	}
	objects, err := store.List(ctx, dir)
	if err != nil {
		return "", err
	}
	objects = slices.DeleteFunc(objects, func(o store.Object) bool { return !doublestar.MatchUnvalidated(pattern, o.Name) })
	if len(objects) == 0 {
		return "", fmt.Errorf("%s has none of the files %s", dir, pattern)
	}
	root, err := download(ctx, "", objects, nil)
	return localPath(root, dir), err
}
