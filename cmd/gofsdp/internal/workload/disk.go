package workload

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/inputs"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/hfcache"
	"github.com/gofsdp/gofsdp/internal/remote/store"
)

const (
	// exampleResults is the room for results on the published example's head node.
	exampleResults = 69 << 30
	// remoteDataBytes is an allowance for datasets whose size is unknown offline.
	remoteDataBytes = 4 << 30
)

// resultBytes returns the peak size of the run directory, as the runner's disk check
// counts it, and the size of the exports. trainable is less than params in a LoRA run.
func resultBytes(cfg *config.Config, checkpoint, trainable, params int64) (peak, export int64) {
	model := 4 * params
	if cfg.Train.Export == "bf16" {
		model = 2 * params
	}
	if cfg.Train.LoRA.Rank == 0 {
		return peakBytes(cfg, checkpoint, model), model
	}
	// The merge is optional, so it must not keep the head from being scheduled.
	peak, export = peakBytes(cfg, checkpoint, 4*trainable), 4*trainable
	if cfg.Train.LoRA.Merge && peak+model <= exampleResults {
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

// inputBytes estimates the downloads and token caches on each worker's own disk.
func inputBytes(cfg *config.Config, o deploy.Options) (total int64) {
	env := map[string]string{}
	for _, entry := range o.Env {
		name, value, _ := strings.Cut(entry, "=")
		env[name] = value
	}
	hubIsLocal := !onVolume(o, cmp.Or(env["HF_HUB_CACHE"], env["HF_HOME"], env["XDG_CACHE_HOME"]))
	cacheIsLocal := !onVolume(o, cmp.Or(cfg.Data.CacheDir, env["XDG_CACHE_HOME"]))
	if name := cmp.Or(inputs.BaseOf(cfg.Model), cfg.Model); hfcache.IsHubName(name) && hubIsLocal || store.IsURI(name) && cacheIsLocal {
		total += weightBytes(cfg)
	}
	for _, in := range inputs.List(cfg, ".") {
		packaged, tokens := localBytes(in)
		total += 2 * packaged // Ray unpacks a downloaded zip
		if cacheIsLocal {
			total += tokens
		}
	}
	unmeasured := func(p string) bool {
		return cacheIsLocal && (strings.Contains(p, "://") || filepath.IsAbs(p)) || hubIsLocal && strings.HasPrefix(p, "hf://")
	}
	if slices.ContainsFunc(slices.Concat(cfg.Data.Path, cfg.Data.Validation, cfg.Train.Task.Path), unmeasured) {
		total += remoteDataBytes
	}
	return total
}

// weightBytes returns the size of the model's download, or 0 if it is unknown.
func weightBytes(cfg *config.Config) int64 {
	source, known, _ := resolveModel(new(*cfg))
	if !known || cfg.Train.Weights == "fresh" {
		return 0
	}
	return hfcache.WeightBytes(source.Dir, source.Config.NumParams())
}

var compressedFile = regexp.MustCompile(`\.(gz|zstd?|parquet)$`)

// localBytes returns the size of a relative input, and an estimate of its token cache:
// twice the size of text, which is taken to compress fourfold.
func localBytes(in inputs.Input) (size, tokens int64) {
	for _, root := range in.Expand(".") {
		fs.WalkDir(os.DirFS("."), root, func(name string, _ fs.DirEntry, _ error) error {
			info, err := os.Stat(name)
			if err != nil || info.IsDir() || name != root && !in.Reads(strings.TrimPrefix(name, root+"/")) {
				return nil // packaging reports unreadable files
			}
			size += info.Size()
			switch {
			case in.Kind != inputs.Dataset:
			case compressedFile.MatchString(name):
				tokens += 8 * info.Size()
			default:
				tokens += 2 * info.Size()
			}
			return nil
		})
	}
	return size, tokens
}
