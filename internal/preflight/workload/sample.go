package workload

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

// ListsAllData reports whether onS3 has each of cfg's datasets that is on S3, so that this machine has access to them.
func ListsAllData(cfg *config.Config, onS3 []fetch.Download) bool {
	return !slices.ContainsFunc(configkey.Values(cfg, configkey.Datasets), func(p string) bool {
		return store.IsURI(p) && !slices.ContainsFunc(onS3, func(d fetch.Download) bool { return d.Path == p })
	})
}

// DataBytes sums the files of the downloads other than models.
func DataBytes(downloads []fetch.Download) (n int64) {
	for _, d := range downloads {
		for _, size := range d.Files {
			if d.Key != "model" {
				n += size
			}
		}
	}
	return n
}

// AddTokenCache returns onS3 with the size of the token cache for Render, if the data is large and this machine can
// read a sample of it. The caches of images and of GRPO's prompts are not measured.
func AddTokenCache(ctx context.Context, cfg *config.Config, files inputs.Files, onS3 []fetch.Download) []fetch.Download {
	const margin = 1.25
	sampler := fetch.NewSampler(ctx, cfg.Data, nil)
	if sampler == nil || cfg.Train.Infers() || cfg.Train.Generates() || !ListsAllData(cfg, onS3) ||
		len(onS3) == 0 && slices.ContainsFunc(configkey.Values(cfg, configkey.Downloadable), store.IsURI) {
		return onS3
	}
	onHub, _ := inputs.HubDatasets(hub.CacheOnly(ctx), cfg) // fetch.Data finds any error again
	if DataBytes(onHub)+DataBytes(onS3) <= sampler.Remote && files.Bytes() <= sampler.Local {
		return onS3
	}
	ctx = sample.With(ctx, sampler)
	local := withLocalModel(*cfg, onS3)
	local.Data.CacheDir = "" // the configured one is in the pods
	if fetch.Data(ctx, &local.Data, &local.Train.Task.Path, nil) != nil {
		return onS3
	}
	v := autoplan.ReadVolume(ctx, *local)
	if !v.Sampled || v.Images != (fsdp.Images{}) {
		return onS3
	}
	return append(slices.Clip(onS3), fetch.Download{TokenCache: int64(margin * float64(v.Text.CacheBytes))})
}

// SampledTokenCache returns the size that AddTokenCache has added, or 0.
func SampledTokenCache(onS3 []fetch.Download) (bytes int64) {
	for _, d := range onS3 {
		bytes += d.TokenCache
	}
	return bytes
}

// RenderOffline is Render with a sample of large data that is local, or that init or plan has cached from the Hub.
func RenderOffline(ctx context.Context, cfg *config.Config, b *config.Binding, o deploy.Options) (deploy.Manifest, error) {
	return Render(cfg, b, o, AddTokenCache(hub.CacheOnly(ctx), cfg, LocalFiles(cfg, o, nil), nil)...)
}
