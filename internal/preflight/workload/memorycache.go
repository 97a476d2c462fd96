package workload

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/data/dataset"
)

// CachesInMemory reports whether a RayJob's workers keep their downloads from the Hub in RAM.
// rankBytes is the host memory of one worker's ranks, and checkpointBytes the size of a checkpoint.
func CachesInMemory(cfg *config.Config, o deploy.Options, rankBytes, checkpointBytes int64) bool {
	size := measureInputs(cfg, o, nil, nil)
	return mayCacheInMemory(cfg, o, size) && fitsInMemory(cfg, o, size, rankBytes, checkpointBytes)
}

// placeHubCache moves the workers' downloads from their disks to their RAM if they fit there.
func placeHubCache(cfg *config.Config, o deploy.Options, w *deploy.Workload, size *inputSize) {
	if w.HostMemory == 0 || !mayCacheInMemory(cfg, o, *size) {
		return
	}
	i, known := Instance(cfg.Scaling, o)
	gpuMemory, host := i.Profile().Memory, w.HostMemory
	if !known {
		gpuMemory = cmp.Or(w.Hardware.GPUMemory, gpuMemory)
	}
	if w.Offload != nil && w.GPUMemory > gpuMemory {
		_, host = w.Offload(gpuMemory)
	}
	if fitsInMemory(cfg, o, *size, int64(w.RanksPerNode)*host, w.CheckpointBytes) {
		w.MemoryCacheBytes = size.hubWeights + size.hubData
		size.files -= w.MemoryCacheBytes
	}
}

// mayCacheInMemory reports whether GPU workers download a known number of bytes into a cache
// that the user has not placed. Another image may have its own, with the model in it.
func mayCacheInMemory(cfg *config.Config, o deploy.Options, size inputSize) bool {
	placed := hubCacheSetting(o) != ""
	stockImage := o.Image == "" || strings.HasPrefix(strings.TrimPrefix(o.Image, "@"), "sha256:") ||
		strings.Contains(o.Image, "/ray:train-ml-cuda")
	return cfg.Scaling.Device != "cpu" && o.RayCluster == "" && stockImage && !placed &&
		size.hubWeights > 0 && !slices.ContainsFunc(size.unmeasured, dataset.IsURI)
}

// fitsInMemory reports whether the downloads fit in the share of a worker's memory that
// checkpoint staging may fill, without displacing it.
func fitsInMemory(cfg *config.Config, o deploy.Options, size inputSize, rankBytes, checkpointBytes int64) bool {
	s := cfg.Scaling
	i, _ := Instance(s, o)
	limit := int64(i.Share(s.Workers/s.Nodes).MemoryGiB) << 30 // a pod that gets more has none to spare
	if q, err := resource.ParseQuantity(o.WorkerMemory); err == nil {
		limit = q.Value()
	}
	used := rankBytes
	if staged := used + checkpointBytes/int64(s.Nodes); cfg.Run.Checkpoint.Every != "off" && checkpoint.StagingFits(staged, limit) {
		used = staged
	}
	return checkpoint.StagingFits(used+size.hubWeights+size.hubData, limit)
}
