package fetch

import (
	"context"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/dataformat/dataset"
	"github.com/gofsdp/gofsdp/internal/remote/store"
)

// Download is what each node downloads for one remote path of a config.
type Download struct {
	Key, Path string           // the setting, and its value or one of its entries
	Repo      string           // of a Hub dataset, as OWNER/NAME@REVISION
	Files     map[string]int64 // sizes, by path in Repo or by URI; empty if they are unknown
}

// HubDatasets checks the Hub datasets in s and task, and lists their files. It downloads only
// their descriptions. After an error it returns the datasets before the one that failed.
func HubDatasets(ctx context.Context, s data.Settings, task []string) (all []Download, _ error) {
	h := newHubReader(nil, nil)
	for _, l := range pathLists(&s, &task) {
		for _, p := range *l.paths {
			l.paths = &[]string{p}
			err := eachURI(ctx, []pathList{l}, func(l pathList, u dataset.URI) ([]string, error) {
				repo, selection, err := h.selectFiles(ctx, l, u)
				if err != nil {
					return nil, err
				}
				d := Download{l.key, p, u.Repo(), map[string]int64{}}
				for _, name := range selection.Files {
					if repo.Unlisted == nil {
						d.Files[name] = repo.Size(name)
					}
				}
				all = append(all, d)
				return nil, nil
			})
			if err != nil {
				return all, err
			}
		}
	}
	return all, nil
}

// S3Inputs lists the objects of a model with its weights, and of the data in s and task,
// where these are on S3. It leaves out a path that this machine cannot list, since the
// nodes have credentials of their own.
func S3Inputs(ctx context.Context, model string, s data.Settings, task []string) (all []Download) {
	add := func(key, uri string, list func(context.Context, string) ([]store.Object, error)) {
		if !store.IsURI(uri) {
			return
		}
		if objects, err := list(ctx, uri); err == nil {
			d := Download{Key: key, Path: uri, Files: map[string]int64{}}
			for _, o := range objects {
				d.Files[o.URI] = o.Size
			}
			all = append(all, d)
		}
	}
	add("model", model, func(ctx context.Context, uri string) ([]store.Object, error) { return modelObjects(ctx, uri, true) })
	for key, root := range ImageRoots(&s) {
		add(key, *root, imageObjects)
	}
	for _, l := range pathLists(&s, &task) {
		for _, p := range *l.paths {
			add(l.key, p, dataSelector(l.settings.Includes).objects)
		}
	}
	return all
}
