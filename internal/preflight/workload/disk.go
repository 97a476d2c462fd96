package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/configkey"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/model"
)

const (
	exampleResults = hardware.ExampleHeadRoom
	// remoteDataBytes is an allowance for datasets whose size is unknown offline.
	remoteDataBytes = 4 << 30
	// rayPackageBytes is the largest zip that Ray accepts as an upload.
	rayPackageBytes = 100 << 20
)

// resultBytes returns the peak size of the run directory, as the runner's disk check
// counts it, and the size of the exports. trainable is less than params in a LoRA run.
// copied is the size of the tensors that the export takes from its source.
func resultBytes(cfg *config.Config, checkpoint, trainable, params, copied int64) (peak, export int64) {
	model := 4*params + copied
	if cfg.Train.Export == "bf16" {
		model = 2*params + copied
	}
	if cfg.Train.LoRA.Rank == 0 {
		return peakBytes(cfg, checkpoint, model), model
	}
	// The merge is optional, so it must not keep the head from being scheduled.
	peak, export = peakBytes(cfg, checkpoint, 4*trainable), 4*trainable
	if cfg.Train.ExportsModel() && peak+model <= exampleResults {
		return peak + model, export + model
	}
	return peak, export
}

func peakBytes(cfg *config.Config, checkpoint, export int64) int64 {
	c := cfg.Run.Checkpoint
	if c.Every == "off" {
		return export
	}
	// A checkpoint or an interrupted run's export is deleted only after the next is written.
	keeping := func(n int) int64 { return int64(n+1)*checkpoint + 2*export }
	kept := max(c.NumToKeep, 1)
	if c.ScoreAttribute != "none" {
		kept++
	}
	// With auto, a run keeps one checkpoint if its disk has no room for more.
	if c.Every == "auto" && keeping(kept) > exampleResults {
		kept = 1
	}
	return keeping(kept)
}

// inputSize is what each worker keeps on its own disk.
type inputSize struct {
	files      int64    // downloads and unpacked inputs, whose sizes are known
	estimated  int64    // token caches, and the allowance for data of unknown size
	unmeasured []string // remote datasets of unknown size

	hubWeights, hubData int64 // the parts of files that are in the Hub cache
}

// CachesOnVolume reports whether the pods' Hub cache and data cache are on the volume claim.
func CachesOnVolume(cfg *config.Config, o deploy.Options) (hubCache, dataCache bool) {
	return onVolume(o, hubCacheSetting(o)), onVolume(o, cmp.Or(cfg.Data.CacheDir, PodVariable(o, "XDG_CACHE_HOME")))
}

// hubCacheSetting returns the path with which --env places the pods' Hub cache, or "".
func hubCacheSetting(o deploy.Options) (path string) {
	for _, name := range hfcache.CacheVariables {
		path = cmp.Or(path, PodVariable(o, name))
	}
	return path
}

// PodVariable returns the value that --env gives a variable, or "".
func PodVariable(o deploy.Options, name string) (value string) {
	for _, entry := range o.Env {
		if v, ok := strings.CutPrefix(entry, name+"="); ok {
			value = v
		}
	}
	return value
}

// measureInputs sizes a run's inputs. It takes Hub datasets from the listings in this
// machine's Hub cache.
func measureInputs(cfg *config.Config, o deploy.Options, local inputs.Files, onS3 []fetch.Download) (size inputSize) {
	hubShared, cacheShared := CachesOnVolume(cfg, o)
	isLocal := func(name string) bool { // whether its download is on the pod's disk
		return store.IsURI(name) && !cacheShared || (dataset.IsURI(name) || hfcache.IsHubName(name)) && !hubShared
	}
	size.files = 2 * local.Bytes() // Ray unpacks a downloaded zip
	if UploadsInputs(o) {          // what exceeds that zip's limit is unpacked as it arrives
		size.files = local.Bytes() + min(local.Bytes(), rayPackageBytes)
	}
	tokens := map[string]int64{} // by key
	for _, in := range inputs.List(cfg, ".") {
		tokens[in.Key] += localTokenBytes(in, local)
	}
	onHub, _ := inputs.HubDatasets(hub.CacheOnly(context.Background()), cfg) // the rest is unmeasured
	measured, counted := map[string]bool{}, map[[2]string]bool{}
	for _, d := range slices.Concat(onHub, onS3) {
		for name, bytes := range d.Files {
			id := [2]string{d.Repo, name}
			if isLocal(d.Path) && !counted[id] && (d.Key != "model" || cfg.Train.Weights != "fresh") {
				size.files += bytes
				if dataset.IsURI(d.Path) {
					size.hubData += bytes
				}
			}
			if d.Key != "model" && !strings.HasSuffix(d.Key, ".images.root") {
				tokens[d.Key] += tokenBytes(name, bytes, d.ImageShare)
			}
			measured[d.Path], counted[id] = true, true
		}
	}
	if name := cmp.Or(inputs.BaseOf(cfg), cfg.Model); isLocal(name) && !measured[name] {
		bytes := weightBytes(cfg)
		size.files += bytes
		if !store.IsURI(name) {
			size.hubWeights = bytes
		}
	}
	for key, bytes := range tokens {
		training := key == "data.path" || strings.HasPrefix(key, "data.sources.")
		if limit := cfg.Data.MaxBytes; training && limit > 0 && limit < bytes { // it does not limit the download
			bytes = min(bytes, tokenBytes("", limit, 0))
		}
		if training && cfg.Train.Generates() { // the cache of prompts also holds their text and their rows
			bytes *= 2
		}
		if !cacheShared {
			size.estimated += bytes
		}
	}
	if bytes := SampledTokenCache(onS3); bytes > 0 && !cacheShared {
		size.estimated = bytes
	}
	var allowance int64
	relativeImages := slices.DeleteFunc(configkey.Values(cfg, configkey.Images), filepath.IsAbs)
	for _, p := range slices.Concat(configkey.Values(cfg, configkey.Datasets), relativeImages) {
		if remote := strings.Contains(p, "://"); remote && !measured[p] && (isLocal(p) || !cacheShared) {
			size.unmeasured, allowance = append(size.unmeasured, p), remoteDataBytes
		} else if filepath.IsAbs(p) && !cacheShared {
			allowance = remoteDataBytes
		}
	}
	size.estimated += allowance
	return size
}

// checkDisks rejects a disk flag that is below what the pod is certain to write. Package
// deploy warns of one that is only below the estimate.
func checkDisks(cfg *config.Config, w deploy.Workload, o deploy.Options, size inputSize) (warnings []string, _ error) {
	var results int64
	if cfg.Train.LoRA.Rank == 0 && !cfg.Train.Infers() { // a merge is skipped if it does not fit, and replies are only estimated
		results = w.ExportBytes
	}
	if onVolume(o, w.StoragePath) || store.IsURI(w.StoragePath) && results > exampleResults { // it bypasses the head
		results = 0
	} else if w.Checkpoints && !store.IsURI(w.StoragePath) {
		results += w.CheckpointBytes
	}
	var errs []error
	check := func(flag, value string, need int64, what, fix string) {
		if q, err := resource.ParseQuantity(value); err == nil && q.Sign() > 0 && q.CmpInt64(need) < 0 {
			errs = append(errs, fmt.Errorf("%s: %s is less than the %s that %s; raise it, leave the flag out, or %s", flag, value, text.Bytes(need), what, fix))
		}
	}
	check("--head-disk", o.HeadDisk, results, "the results take on the head", "put the results on --volume-claim")
	check("--worker-disk", o.WorkerDisk, size.files, "each worker downloads", "put HF_HOME and data.cache_dir on --volume-claim")
	if len(size.unmeasured) > 0 && o.WorkerDisk == "" && o.RayCluster == "" {
		warnings = []string{fmt.Sprintf("the size of %s is not known on this machine, so each worker requests %s of disk for the data and its token cache; if they need more, set --worker-disk",
			strings.Join(size.unmeasured, ", "), text.Bytes(remoteDataBytes))}
	}
	return warnings, errors.Join(errs...)
}

// weightBytes returns the size of the model's download, or 0 if it is unknown.
func weightBytes(cfg *config.Config) int64 {
	source, known, _ := resolveModel(new(*cfg))
	if !known || cfg.Train.Weights == "fresh" {
		return 0
	}
	return hfcache.WeightBytes(source.Dir, source.Config.NumParams()) + copiedBytes(cfg, source)
}

// copiedBytes estimates the size of a pretrained model's tensors outside its decoder.
func copiedBytes(cfg *config.Config, source model.Source) int64 {
	if _, builtin := model.Builtin(cfg.Model); builtin || cfg.Train.Weights == "fresh" {
		return 0
	}
	return layout.Estimate(source)
}

var compressedFile = lazyregexp.New(`\.(gz|zstd?|parquet)$`)

// tokenBytes estimates the token cache of a data file: twice the size of its text, which is
// taken to compress fourfold. The share of a file that is images is only copied.
func tokenBytes(name string, size int64, imageShare float64) int64 {
	if compressedFile.MatchString(name) {
		images := int64(imageShare * float64(size))
		return images + 8*(size-images)
	}
	return 2 * size
}

func imageShare(name string, size int64, column string) float64 {
	if filepath.Ext(name) != ".parquet" {
		return 0
	}
	f, err := os.Open(name)
	if err != nil {
		return 0
	}
	defer f.Close()
	share, _ := rows.ImageShare(f, size, column)
	return share
}

// localTokenBytes estimates the token cache of an input from those of the local files that it reads.
func localTokenBytes(in inputs.Input, local inputs.Files) (tokens int64) {
	if in.Kind != inputs.Dataset {
		return 0
	}
	for name, size := range local.ReadBy(in, ".") {
		tokens += tokenBytes(name, size, imageShare(name, size, in.ImageColumn()))
	}
	return tokens
}
