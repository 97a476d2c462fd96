package fetch

import (
	"context"
	"path"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// Download is what each node downloads for one remote path of a config.
type Download struct {
	Key, Path string           // the setting, and its value or one of its entries
	Repo      string           // of a Hub dataset, as OWNER/NAME@REVISION
	Files     map[string]int64 // sizes, by path in Repo or by URI; empty if they are unknown

	ImageShare float64 // of the bytes of its Parquet files
	Local      string  // the name of a model whose description has been downloaded
	TokenCache int64   // the bytes that all data is estimated to add, in an entry without files
}

// imageFeature matches a column of images in a dataset's card, which does not give its size.
var imageFeature = lazyregexp.New(`(?m)^[ -]*(dtype|sequence|list):\s+image\b`)

const (
	assumedImageShare = 0.98
	// sampledFooters is the number of a Hub dataset's Parquet files whose columns are measured.
	sampledFooters = 3
	// listTimeout bounds the requests to a bucket that perhaps only the nodes can reach.
	listTimeout = 30 * time.Second
)

// HubDatasets checks the Hub datasets in s and task, and lists their files. It downloads only
// their descriptions and some footers. After an error it returns the datasets before the one that failed.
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
				d := Download{Key: l.key, Path: p, Repo: u.Repo(), Files: map[string]int64{}}
				d.ImageShare = hubImageShare(ctx, repo, selection.Files, l.settings.Images)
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

// hubImageShare returns Download.ImageShare for some files of a repository. It reads a few footers, spread
// over the files. If it cannot, as for a listing that another tool has cached, it goes by the settings and the card.
func hubImageShare(ctx context.Context, repo *hub.Dataset, files []string, images data.ImageSettings) float64 {
	files = slices.DeleteFunc(slices.Clone(files), func(name string) bool { return path.Ext(name) != ".parquet" })
	limited, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var imageBytes, bytes float64
	for i, n := 0, min(len(files), sampledFooters); i < n; i++ {
		name := files[i*len(files)/n]
		if share, ok := rows.ImageShare(repo.ReaderAt(limited, name), repo.Size(name), images.Column); ok {
			imageBytes += share * float64(repo.Size(name))
			bytes += float64(repo.Size(name))
		}
	}
	if bytes > 0 {
		return imageBytes / bytes
	}
	if len(files) > 0 && images.Column != "" && images.Root == "" { // with a root, the column has paths
		return assumedImageShare
	}
	if slices.Contains(repo.Names(), hfcache.CardFile) {
		if card, _ := repo.Read(ctx, hfcache.CardFile); imageFeature.Match(card) {
			return assumedImageShare
		}
	}
	return 0
}

// listS3 returns nothing for a path that is not on S3, or that this machine cannot list: the nodes have credentials of their own.
func listS3(ctx context.Context, key, uri, imageColumn string, list func(context.Context, string) ([]store.Object, error)) []Download {
	if !store.IsURI(uri) {
		return nil
	}
	objects, err := list(ctx, uri)
	if err != nil {
		return nil
	}
	d := Download{Key: key, Path: uri, Files: map[string]int64{}}
	for _, o := range objects {
		d.Files[o.URI] = o.Size
	}
	if i := slices.IndexFunc(objects, func(o store.Object) bool { return path.Ext(o.URI) == ".parquet" }); i >= 0 {
		d.ImageShare, _ = rows.ImageShare(objects[i].ReaderAt(ctx), objects[i].Size, imageColumn)
	}
	return []Download{d}
}

// S3Model lists a model and an adapter's base where they are on S3, and then downloads their descriptions.
// base may be empty.
func S3Model(ctx context.Context, name, base string) []Download {
	list := func(uri string) []Download {
		ctx, cancel := context.WithTimeout(ctx, listTimeout)
		defer cancel()
		return listS3(ctx, "model", uri, "", func(ctx context.Context, uri string) ([]store.Object, error) {
			return modelObjects(ctx, uri, true)
		})
	}
	all := append(list(name), list(base)...)
	if all == nil {
		return nil
	}
	local, err := ModelWithBase(ctx, name, base, "", hub.Options{})
	if err != nil { // the job's estimate reports it
		return all
	}
	all[0].Local = local
	if base == "" {
		if f, err := peft.OpenFolder(local); err == nil {
			all = append(all, list(f.Base.Name)...)
		}
	}
	return all
}

// S3Data lists the objects of the data in s and task, where these are on S3.
func S3Data(ctx context.Context, s data.Settings, task []string) (all []Download) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	lists := pathLists(&s, &task)
	for _, l := range lists {
		for _, p := range *l.paths {
			all = append(all, listS3(ctx, l.key, p, l.settings.Images.Column, dataSelector(l.settings.Includes).objects)...)
		}
	}
	for _, in := range configkey.Inputs(&s, configkey.Images) {
		all = append(all, listS3(ctx, "data."+in.Key, *in.One, "", func(ctx context.Context, uri string) ([]store.Object, error) {
			return imageObjects(ctx, uri, lists)
		})...)
	}
	return all
}
