// Package preflight answers whether a run fits in memory, breaks down its memory,
// compute and communication per rank, and predicts its speed.
// It needs no GPU, weights or data, but counts the steps of small local data.
package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/train/runsize"
	"github.com/gofsdp/gofsdp/model"
)

// Report describes the fullest rank's plan and the memory that it must fit in.
type Report struct {
	cfg     *config.Config
	written config.Config // cfg with its defaults, before any other setting was derived
	local   config.Config // with the downloads of the model and the chat template
	name    string        // of the model
	source  model.Source
	cluster *deploy.Options // nil for a run on this machine
	plan    *fsdp.Plan
	device  backend.Choice
	budgets []budget // the device's memory first
	notes   []string

	steps        int                // of the run; 0 if unknown
	size         runsize.Size       // set by New, if it reads the data
	decoding     imagefeed.Decoding // likewise
	defaultSize  bool               // neither ranks nor nodes are configured
	download     int64              // bytes of weights that each node downloads
	upload       int64              // bytes of large local inputs
	onS3         []fetch.Download   // the listed inputs
	hubBytes     int64              // of the datasets on the Hub
	hubListed    bool
	alternatives []alternative // if the run does not fit
	longest      int           // then the longest sequence that would; 0 if none
	remedy       string        // then the end of the error; see findRemedies
	moreGPUs     string        // then the first advice; see offerIdleGPUs

	open    derive.Open
	derived derive.Result
	sizer   derive.Sizer        // if set, the data is not read
	resumed checkpoint.Manifest // zero for a new run

	problem     autoplan.Problem
	chosen      predict.Candidate // plan, with its prediction
	predictions []prediction      // nil without a profile or strategy: auto
	compression []compressionGain
	oneNode     *jobtime.OneNode
	lastReading *dataReading         // see readData
	dataSought  bool                 // see findData
	sampler     *sample.Sampler      // nil unless the data was found
	log         func(string, ...any) // for the sampler
}

// budget compares the need for one kind of memory with its size.
type budget struct {
	need, limit int64  // limit is 0 if unknown
	scope       string // what need covers, such as "per GPU"
	source      string // where limit comes from
}

func (b budget) exceeded() bool { return b.limit > 0 && b.need > b.limit }

func (b budget) String() string {
	s := text.Bytes(b.need) + " " + b.scope
	if b.limit > 0 {
		s += fmt.Sprintf(", %s available (%s)", text.Bytes(b.limit), b.source)
	}
	return s
}

// New plans the run. memory is the size of one GPU or, for CPU training, of one node;
// 0 means that of scaling.hardware or this machine. For a remote model, New downloads
// everything but the weights and reports progress to log.
// agent has the user's assumptions about an episode.
func New(
	ctx context.Context, cfg *config.Config, sources map[string]config.Source, memory int64, agent autoplan.Agent, log func(string, ...any),
) (*Report, error) {
	if err := agent.Check(cfg.Train); err != nil {
		return nil, exit.User(err)
	}
	resumed, note := ReadCheckpoint(ctx, cfg.Run)
	kept := derive.NewRequest(*cfg, sources, resumed.Settings)
	cfg = &kept.Config
	r, err := open(ctx, cfg, kept.Open.Given, log, fetch.S3Data(ctx, cfg.Data, cfg.Train.Task.Path)...)
	if err != nil {
		return nil, err
	}
	r.problem.Agent = agent
	profile, err := autoplan.Profile(cfg.Scaling)
	if err != nil {
		return nil, exit.User(err)
	}
	if err := r.setTarget(profile, memory); err != nil {
		return nil, err
	}
	describesNodes := profile != nil && !profile.Standalone && !hardware.IsCard(cfg.Scaling.Hardware)
	if gpus := r.device.GPUs; cfg.Scaling.Nodes > 1 || gpus != nil && (describesNodes || len(gpus.Report.Devices) == 0) {
		r.OnCluster(deploy.Options{})
		r.upload = workload.LocalFiles(cfg, deploy.Options{}, nil).LargeBytes()
	}
	r.resumed = resumed
	if err := r.deriveSettings(ctx); err != nil {
		return nil, cmp.Or(ctx.Err(), exit.User(err))
	}
	r.noteLocalGPUs()
	if note != "" {
		r.notes = append(r.notes, note)
	}
	r.problem = r.problem.Resumed(r.resumed.Auto)
	if err := r.choosePlan(); err != nil {
		return nil, cmp.Or(ctx.Err(), exit.User(err))
	}
	if err := r.setNeeds(); err != nil {
		return r, exit.User(err)
	}
	r.noteDownload(r.source)
	r.readRunSize(ctx)
	if r.Err() != nil {
		r.findRemedies()
		r.offerIdleGPUs(ctx)
		return r, ctx.Err()
	}
	r.steps = r.problem.Volume().Steps
	r.oneNode = r.compareOneNode(ctx)
	return r, ctx.Err()
}

// open reads the model of a report. Its data is read when it is first needed.
func open(
	ctx context.Context, cfg *config.Config, sources map[string]config.Source, log func(string, ...any), onS3 ...fetch.Download,
) (*Report, error) {
	name, err := fetch.ModelWithBase(ctx, cfg.Model, cfg.Train.LoRA.BaseModel, cfg.Data.CacheDir, hub.Options{Log: log})
	if err != nil {
		return nil, err
	}
	planned := *cfg
	src, err := planned.Train.ResolveModel(name)
	if err != nil {
		return nil, exit.User(err)
	}
	if errors.Is(src.WeightsErr, hfcache.ErrCheckpoint) && cfg.Train.Weights != "fresh" {
		return nil, exit.User(src.WeightsErr)
	}
	template, err := fetch.ChatTemplate(ctx, cfg.Data.ChatTemplate, cfg.Data.CacheDir, log)
	if err != nil {
		return nil, err
	}
	r := newReport(planned, sources, src, predict.NewBuilder(ctx, progress.Log(ctx, log)))
	r.local.Model, r.local.Data.ChatTemplate = name, template
	r.log = progress.Log(ctx, log)
	onHub, err := inputs.HubDatasets(ctx, cfg)
	r.hubListed = err == nil // the run reports the error
	r.onS3, r.hubBytes = onS3, workload.DataBytes(onHub)
	r.problem.Volume = sync.OnceValue(func() autoplan.Volume { return r.readVolume(ctx) })
	return r, nil
}

func newReport(cfg config.Config, sources map[string]config.Source, src model.Source, builder *predict.Builder) *Report {
	r := &Report{name: cfg.Model, source: src, local: cfg, open: derive.FindOpen(cfg, sources)}
	r.defaultSize = sources["scaling.num_workers"] == config.Source{} && sources["scaling.nodes"] == config.Source{}
	r.problem = autoplan.Problem{Config: cfg, Free: r.open.Free, Model: src.Config, Builder: builder}
	r.cfg = &r.problem.Config
	return r
}

// SizeWarning says if the plan is for one GPU of a profile only because the configuration has
// no size, for which deploy run would use the given ranks and nodes. Otherwise it returns "".
func (r *Report) SizeWarning(ranks, nodes int) string {
	if !r.defaultSize || ranks == 1 || r.cfg.Scaling.Hardware == "" || r.device.GPUs == nil || r.cluster == nil {
		return ""
	}
	return fmt.Sprintf("this plan is for 1 GPU, but gofsdp deploy run would use %d on %s; add --ranks %d --nodes %d to plan that",
		ranks, text.Count(nodes, "node"), ranks, nodes)
}

// SpeedWarning names the keys to set for a much faster plan, or returns "".
// A resumed run gets no such advice, because it keeps its settings.
func (r *Report) SpeedWarning() string {
	if r.resumed.Step > 0 {
		return ""
	}
	return r.problem.SpeedWarningFor(r.chosen, r.open.Unset)
}

// UnusedWarning names a setting that has no effect in the plan, or returns "".
func (r *Report) UnusedWarning() string { return autoplan.UnusedWarning(r.plan) }

func (r *Report) ranksPerNode() int { return r.cfg.Scaling.Workers / r.cfg.Scaling.Nodes }

// hostBudget covers all ranks of one node.
func (r *Report) hostBudget() *budget { return &r.budgets[len(r.budgets)-1] }

// setNeeds enters the plan's memory in the budgets. It fails if GPUs cannot run the plan.
func (r *Report) setNeeds() error {
	perRank := r.plan.Bytes() + r.problem.Memory.HostOverhead
	if limits := r.device.Limits(r.plannedScaling(), r.plan.Mesh); limits != nil {
		if err := limits.Supports(r.plan); err != nil {
			return err
		}
		r.budgets[0].scope = "per GPU"
		r.budgets[0].need, perRank = limits.Needs(r.plan)
	}
	host, ranks := r.hostBudget(), r.ranksPerNode()
	host.need, host.scope = int64(ranks)*perRank, "of RAM"
	if r.cfg.Scaling.Nodes > 1 {
		host.scope += " per node"
	}
	if ranks > 1 {
		host.scope += fmt.Sprintf(" (%d ranks × %s)", ranks, text.Bytes(perRank))
	}
	return nil
}

// ShortageError is the error of a run that does not fit in memory.
type ShortageError struct{ error }

// Err returns a usage error if the run is known not to fit.
func (r *Report) Err() error {
	fix := "lower train.micro_batch, set train.recompute=block, or shard over more GPUs or nodes"
	if !r.auto() {
		fix = "try scaling.sharding.strategy=auto, " + fix
	}
	if r.problem.Free.Has(predict.MicroBatch) && r.problem.Free.Has(predict.Recompute) {
		fix = "shard over more GPUs or nodes, lower data.sequence_length or, on GPUs, set scaling.sharding.offload"
		if r.problem.Free.Has(predict.Offload) {
			fix = "shard over more GPUs or nodes, or lower data.sequence_length"
		}
	}
	fix += decode.PoolRemedy(r.plan, r.cfg.Train.GRPO.CacheTokens, r.cfg.Train.GRPO.GenerationBatch)
	for _, b := range r.budgets {
		if b.exceeded() {
			if r.longest > 0 {
				fix += "; " + r.problem.DescribeLongest(r.longest)
			}
			return exit.User(ShortageError{fmt.Errorf("the run does not fit: it needs %v; %s%s", b, fix, r.remedy)})
		}
		fix = "offload less (scaling.sharding.offload, train.offload_activations) or use more nodes"
		if r.plan.Reference && r.plan.Adapter == nil {
			fix = "set train.grpo.beta to 0, which frees two copies of the weights, " + fix
		}
	}
	return nil
}
