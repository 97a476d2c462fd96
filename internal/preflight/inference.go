package preflight

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/preflight/inputs"
	"github.com/gofsdp/gofsdp/internal/preflight/jobtime"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/storage/hub"
	"github.com/gofsdp/gofsdp/internal/train"
)

// Stand-ins for rows that were not read.
const assumedRows, assumedTokens = 1000, 256

// InputError is an error of EstimateJob with which the job itself would end.
type InputError struct{ error }

func (e InputError) Unwrap() error { return e.error }

// inferencePlanner plans the passes of a new job. It implements inference.RowSharing.
type inferencePlanner struct {
	autoplan.Inference
	unread bool // the job's rows are replaced by a prompt
}

func (*inferencePlanner) Answered(int) bool { return false }

func (p *inferencePlanner) plan(o fsdp.Options, d autoplan.Demand) (autoplan.InferencePlan, error) {
	switch t, limit := p.Config.Train, o.Model.MaxPositions; {
	case !p.unread:
	case t.Inference == train.InferLoss:
		o.Decoding = fsdp.Decoding{}
		o.Eval = true
		o.SkipPadding = true
		o.Seqs = 1
		o.SeqLen = min(p.Config.Data.SequenceLength, limit)
		d = autoplan.Demand{Sequences: assumedRows}
	default:
		d = (autoplan.Demand{Rows: assumedRows, PromptTokens: assumedTokens, ReplyTokens: t.Sample.Tokens})
		if t.Inference == train.InferTask {
			d.ReplyTokens = cmp.Or(t.Task.MaxNewTokens, assumedTokens)
		}
		o.Decoding = decode.SingleShape(min(assumedTokens+min(d.ReplyTokens, limit), limit))
		o.Decoding.Seqs = t.Task.Batch
	}
	return p.Choose(o, d)
}

// estimateInference is EstimateJob for a run without training steps. It reads the rows as the ranks
// will, unless they are remote or in the pods.
func estimateInference(
	ctx context.Context, cfg *config.Config, sources map[string]config.Source, o deploy.Options,
	files inputs.Files, onS3 []fetch.Download,
) (e jobtime.Estimate, _ error) {
	name, err := fetch.ModelWithBase(ctx, cfg.Model, cfg.Train.LoRA.BaseModel, cfg.Data.CacheDir, hub.Options{})
	if err != nil {
		return e, err
	}
	src, a, err := peft.Resolve(name, cfg.Train.LoRA.BaseModel)
	if err != nil {
		return e, err
	}
	r := newReport(*cfg, sources, a.Model(src), nil)
	r.OnCluster(o)
	r.upload, r.onS3 = workload.UploadBytes(files, o), onS3
	profile, err := workload.Profile(cfg.Scaling, o)
	if err = cmp.Or(err, r.setTarget(&profile, 0)); err != nil {
		return e, err
	}
	explicit := inference.ExplicitKeys(sources)
	p := &inferencePlanner{Problem: r.problem, FixedBatch: slices.Contains(explicit, autoplan.BatchKey)}
	job := inference.Job{
		Config: cfg, Explicit: explicit, Rows: cfg.Data, Log: func(string, ...any) {}, Send: func(inference.Output) error { return nil },
		Model: inference.Model{
			Name:      name,
			Base:      cfg.Train.LoRA.BaseModel,
			Precision: cfg.Train.Precision,
			Int8:      cfg.Train.LoRA.Base == peft.Int8,
		}, Sharing: p,
	}
	p.unread = slices.ContainsFunc(append([]string{cfg.Data.ChatTemplate, cfg.Data.Images.Root}, cfg.Data.Path...), func(p string) bool {
		return filepath.IsAbs(p) || strings.Contains(p, "://")
	})
	work := inference.Work{Passes: make([]*inference.Pass, 1)}
	if p.unread { // only the model's options are needed, and plan gives them a shape
		work.Passes[0], err = job.Model.PreparePrompt(ctx, inference.Prompt{Text: "."}, cfg.Train.Sample, 0, nil, nil)
	} else if err = fetch.EvalData(ctx, &job.Rows, nil); err != nil { // the chat template
		return e, err
	} else {
		work, err = job.Prepare(ctx)
	}
	if err != nil {
		return e, cmp.Or(ctx.Err(), error(InputError{err}))
	}
	defer work.Close() // only read
	var seconds float64
	var parts []string
	for _, pass := range work.Passes {
		plan, err := p.plan(pass.Options, pass.Demand)
		if err != nil {
			return e, err
		}
		seconds = seconds + plan.Seconds
		parts = append(parts, plan.String())
		r.plan = plan.Plan
	}
	if p.unread {
		parts = append(parts, "the rows were not read, so their number and length are assumed")
	}
	r.chosen.Plan = r.plan
	if err := r.setNeeds(); err != nil {
		return e, err
	}
	j := r.job()
	j.PeakBytes = workload.ReplyBytes(cfg, files)
	return j.EstimateInference(seconds, strings.Join(parts, "; ")), nil
}
