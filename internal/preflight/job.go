package preflight

import (
	"cmp"
	"context"
	"errors"
	"runtime"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/model"
)

// EstimateJob predicts a RayJob by phase. cfg has been through workload.Render, and files are its workload.LocalFiles.
// It fails if the model cannot be read on this machine, or the run does not fit its hardware profile.
func EstimateJob(
	ctx context.Context, cfg *config.Config, sources map[string]config.Source, o deploy.Options,
	files inputs.Files, onS3 ...fetch.Download,
) (jobtime.Estimate, error) {
	if cfg.Train.Infers() {
		return estimateInference(ctx, cfg, sources, o, files, onS3)
	}
	r, err := open(ctx, cfg, sources, func(string, ...any) {}, onS3...)
	if err != nil {
		return jobtime.Estimate{}, err
	}
	r.OnCluster(o)
	r.upload = workload.UploadBytes(files, o)
	job, err := r.clusterJob(ctx, predict.Search.Best)
	if errors.As(err, new(ShortageError)) {
		r.findRemedies()
		err = r.Err()
	}
	if err != nil {
		return jobtime.Estimate{}, err
	}
	estimate := job.Estimate()
	estimate.OneNode = r.compareOneNode(ctx)
	estimate.Shorter = r.shorterGRPO(estimate)
	return estimate, ctx.Err()
}

// RoughJob plans the RayJob of EstimateJob from sketches alone, for a caller that has read the
// model and the data. If the run does not fit, it returns the smallest job with the error.
// Both report a long search to the progress log of ctx.
func RoughJob(
	ctx context.Context, cfg config.Config, sources map[string]config.Source, src model.Source, v autoplan.Volume, size derive.Sizer,
) (jobtime.Job, error) {
	r := newReport(cfg, sources, src, predict.NewBuilder(ctx, progress.Log(ctx, nil)))
	r.sizer = size
	r.problem.Images = v.Images
	r.problem.Quick = true
	r.problem.Volume = func() autoplan.Volume { return r.derived.Choice.Resize(v) }
	r.OnCluster(deploy.Options{})
	return r.clusterJob(ctx, predict.Search.Rough)
}

// OnCluster makes the report describe a RayJob with these options.
func (r *Report) OnCluster(o deploy.Options) { r.cluster = &o }

func (r *Report) clusterJob(ctx context.Context, choose func(predict.Search) (predict.Candidate, error)) (job jobtime.Job, err error) {
	profile, err := workload.Profile(r.cfg.Scaling, *r.cluster)
	if err != nil {
		return job, err
	}
	if err := r.setTarget(&profile, 0); err != nil {
		return job, err
	}
	return r.planJob(ctx, choose)
}

// planJob derives the settings and chooses a plan. It follows setTarget.
func (r *Report) planJob(ctx context.Context, choose func(predict.Search) (predict.Candidate, error)) (job jobtime.Job, err error) {
	if err := r.deriveSettings(ctx); err != nil {
		return job, err
	}
	search, err := r.problem.Search()
	if err != nil {
		return job, err
	}
	if r.chosen, err = choose(search); err != nil {
		return job, err
	}
	if r.chosen, err = r.problem.AsRun(search, r.chosen); err != nil {
		return job, err
	}
	r.plan = r.chosen.Plan
	if err := r.setNeeds(); err != nil {
		return job, err
	}
	return r.job(), r.Err()
}

// job places the chosen plan on its cluster, or on this machine.
func (r *Report) job() jobtime.Job {
	host, src := r.hostBudget(), r.source
	j := jobtime.Job{
		Problem: r.problem, Chosen: r.chosen, Cluster: r.cluster != nil, CPUs: runtime.GOMAXPROCS(0),
		RAM: cmp.Or(host.limit, r.problem.Hardware.HostMemory), UsedRAM: host.need, Source: jobtime.Disk, Results: jobtime.Disk,
		UploadBytes: r.upload,
	}
	for _, d := range r.onS3 {
		for _, size := range d.Files {
			if d.Key != "model" {
				j.DataFiles, j.DataBytes = j.DataFiles+1, j.DataBytes+size
			}
		}
	}
	if j.Cluster {
		j.HubDataBytes = r.hubBytes
		j.CPUs, j.KeepsWorkers = r.ranksPerNode()*max(r.cfg.Scaling.Threads, 1), r.cluster.KeepCluster || r.cluster.RayCluster != ""
		if r.device.GPUs != nil {
			instance, known := workload.Instance(r.cfg.Scaling, *r.cluster)
			pod := instance.Share(r.ranksPerNode())
			j.CPUs = pod.CPUs
			if known || r.cfg.Scaling.Hardware == "" {
				j.RAM = max(int64(pod.MemoryGiB)<<30, j.UsedRAM)
			}
		}
		j.Results = jobtime.Head
		if workload.ResultsOnVolume(r.cfg, *r.cluster) {
			j.Results = jobtime.Claim
		}
	}
	if store.IsURI(r.cfg.Run.StoragePath) {
		j.Results = jobtime.S3
	}
	j.CheckpointBytes, j.ExportBytes, j.PeakBytes = workload.ResultSizes(*r.cfg, r.plan, src)

	switch {
	case src.HasWeights && !j.Cluster: // any download is cached
	case src.Revision != "":
		j.Source = jobtime.Hub
	case store.IsURI(r.name) || store.IsURI(src.Name):
		j.Source = jobtime.S3
	}
	if r.cfg.Train.Weights != "fresh" && (src.HasWeights || j.Source != jobtime.Disk) {
		j.WeightBytes = weightBytes(src)
	}
	j.InMemory = j.Source == jobtime.Hub && r.downloadsIntoMemory()
	return j
}

// downloadsIntoMemory reports whether the run is a RayJob whose workers have their Hub cache in RAM.
func (r *Report) downloadsIntoMemory() bool {
	if r.cluster == nil || r.device.GPUs == nil {
		return false
	}
	checkpoint, _, _ := workload.ResultSizes(*r.cfg, r.plan, r.source)
	ranks := r.hostBudget().need + int64(r.ranksPerNode())*autoplan.OffloadReserve(*r.cfg, r.plan)
	return workload.CachesInMemory(r.cfg, *r.cluster, ranks, checkpoint)
}

func weightBytes(src model.Source) int64 {
	return hfcache.WeightBytes(src.Dir, src.Config.NumParams()) + layout.Estimate(src)
}
