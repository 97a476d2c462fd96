package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/fetch"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/model"
)

// inferencePhase replaces the phase train in a run without training steps.
const inferencePhase = "inference"

// inferenceRank runs a rank of generate or eval. It implements inference.RowSharing.
type inferenceRank struct {
	*registeredRank
	autoplan.Inference
	ctx    context.Context // ends with a stop request
	inputs inferenceInputs // of this node
}

// inferenceInputs is what a node's first rank has downloaded.
type inferenceInputs struct {
	Model, ChatTemplate, ImageRoot string
	Data                           []string
	Weights, Adapter, Settings     string // digests
}

// infer runs the phases after register for a configuration with train.inference.
func (r *registeredRank) infer(ctx context.Context) (err error) {
	i := &inferenceRank{registeredRank: r, ctx: ctx}
	job, err := i.prepareJob()
	var work inference.Work
	if err == nil {
		work, err = job.Prepare(ctx)
	}
	if err != nil && ctx.Err() != nil { // the error is only that of the interrupted work
		return stopCause(ctx)
	} else if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, work.Close()) }()
	plans := make([]*fsdp.Plan, len(work.Passes))
	for n, pass := range work.Passes {
		if plans[n], err = i.plan(pass.Options, pass.Demand); err != nil {
			return err
		}
	}
	if r.choice.GPUs != nil {
		r.backend.SetGroups(plans[0].Mesh.Groups())
	}
	return r.connected(plans[0], func() (err error) {
		for n := 0; n < len(plans) && err == nil; n++ {
			err = i.runPass(work.Passes[n], plans[n], n == 0)
		}
		if errors.Is(err, context.Canceled) && r.session.Context().Err() == nil {
			return stopCause(ctx)
		}
		return work.Finish(r.endAfterRewardFailure(err))
	})
}

func (r *inferenceRank) prepareJob() (job inference.Job, err error) {
	r.enter("prepare")
	r.timePhase(progress.Load)
	cfg, env := r.cfg, r.newEnv()
	r.cfg = new(*cfg)
	r.cfg.Scaling.NCCL = autoplan.Resolve(*cfg, r.choice.GPUs != nil, nil).Scaling.NCCL
	r.Problem = autoplan.Problem{Config: *r.cfg, Free: r.spec.Open.Free, Hardware: r.hardwareProfile()}
	r.FixedBatch = slices.Contains(r.spec.Explicit, autoplan.BatchKey)
	if r.Memory, err = r.smallestMemory(env); err != nil {
		return job, err
	}
	r.spec.Fallbacks.Restrict(&r.Problem)
	work, use := train.Work{Model: cfg.Model, Data: cfg.Data, Train: cfg.Train}, modelUse{weights: true}
	if err := r.pinModel(r.ctx, &work, use); err != nil {
		return job, err
	}
	if r.ctx, err = r.pinInputs(r.ctx); err != nil {
		return job, err
	}
	if r.start.LocalRank == 0 {
		if r.inputs, err = r.download(work, use); err != nil {
			return job, r.inputError(err)
		}
	}
	if r.inputs, err = r.shareInNode("inputs", r.inputs); err != nil {
		return job, err
	}
	r.rec.Model = record.Model{
		Source:        record.Known(cfg.Model),
		Weights:       "loaded",
		Revision:      work.Revision,
		WeightsDigest: record.Known("sha256:" + r.inputs.Weights),
	}

	job = inference.Job{
		Config: r.cfg, Explicit: r.spec.Explicit, Rows: cfg.Data, Sharing: r, Log: r.printLine,
		Model: inference.Model{
			Name: r.inputs.Model, Base: cfg.Train.LoRA.BaseModel,
			Precision: cfg.Train.Precision, Int8: cfg.Train.LoRA.Base == peft.Int8,
			Env: env, Device: r.backend.Device,
		},
		Send: func(o inference.Output) error { return r.session.send(event{Output: &o}) },
	}
	job.Rows.Path = r.inputs.Data
	job.Rows.ChatTemplate = r.inputs.ChatTemplate
	job.Rows.Images.Root = r.inputs.ImageRoot
	return job, nil
}

// download fetches the node's inputs, and hashes the weights once for all of its ranks.
func (r *inferenceRank) download(work train.Work, use modelUse) (in inferenceInputs, err error) {
	downloaded := r.timeDownload()
	if err := fetch.EvalData(r.ctx, &work.Data, r.logf); err != nil {
		return in, err
	}
	name, err := r.fetchModel(r.ctx, work, use)
	if err != nil {
		return in, err
	}
	downloaded()
	in = inferenceInputs{
		Model:        hfcache.AtRevision(name, work.Revision),
		ChatTemplate: work.Data.ChatTemplate,
		ImageRoot:    work.Data.Images.Root,
		Data:         work.Data.Path,
	}
	src, a, err := peft.Resolve(in.Model, work.Train.LoRA.BaseModel)
	if err != nil || src.WeightsErr != nil || !src.HasWeights {
		return in, nil // opening the model reports it
	}
	in.Settings = settingsDigest(src.Dir)
	if a != nil {
		in.Settings += settingsDigest(a.Dir)
	}
	weights, err := hf.OpenWeights(src.Dir, src.Config)
	if err != nil {
		return in, err
	}
	defer weights.Close() // only read
	if in.Weights, err = weights.Digest(r.ctx); err != nil || a == nil {
		return in, err
	}
	in.Adapter, err = a.Digest()
	return in, cmp.Or(err, a.CheckBase(r.ctx, src.Dir, weights, in.Weights))
}

// settingsDigest hashes the files in dir that change a model's replies, but neither its weights nor its prompts.
func settingsDigest(dir string) (digest string) {
	for _, name := range []string{"config.json", "generation_config.json"} {
		content, _ := os.ReadFile(filepath.Join(dir, name)) // opening the model reports a file that it needs
		digest += record.Hash(content)
	}
	return digest
}

// plan returns this rank's plan for a pass. It checks that all ranks and attempts have the same input.
func (r *inferenceRank) plan(o fsdp.Options, d autoplan.Demand) (*fsdp.Plan, error) {
	layout, err := r.broadcast("settings", func() (fsdp.Options, error) {
		c, err := r.Choose(o, d)
		if err != nil {
			return o, err
		}
		r.printLine("%s: %v; predicted to take %s (hardware profile %s)", r.cfg.Model, c, predict.FormatSeconds(c.Seconds), r.Hardware.Name)
		layout := r.WithDrafts(c.Plan).Options
		if r.DraftsFit() != nil && decode.LacksDrafts(layout) {
			r.printLine("note: %s", decode.DraftShortageNote)
		}
		layout.Model, layout.Adapter = model.Config{}, nil // each rank has them
		return layout, nil
	})
	if err != nil {
		return nil, err
	}
	layout.Model = o.Model
	layout.Adapter = o.Adapter
	layout.Rank = r.start.Rank
	if err := r.compareInputs(record.Hash(fmt.Appendln(nil, d.Digest, r.inputs.Weights, r.inputs.Adapter, layout.Type))); err != nil {
		return nil, err
	}
	plan, err := fsdp.NewPlan(layout)
	if limits := r.choice.Limits(r.cfg.Scaling, layout.Mesh); err == nil && limits != nil {
		err = limits.Supports(plan)
	}
	if err != nil {
		return nil, exit.User(err)
	}
	r.Config.Scaling.Sharding.Mesh = plan.Mesh.String() // a further pass uses the same communicators
	r.rec.Resumable, r.rec.Data.Documents = true, record.Known(int64(d.Rows))
	r.rec.Model.Family, r.rec.Model.Parameters = record.Known(o.Model.Family), record.Known(o.Model.NumParams())
	r.rec.Device = record.Known(r.choice.Kind)
	r.rec.Mesh = record.Known(plan.Mesh.String())
	r.rec.Strategy = record.Known(string(plan.Strategy))
	r.recordDrafts(plan, 0, 0)
	return plan, cmp.Or(r.send(event{Record: &r.rec}), r.endPhase(r.ctx, "prepare"))
}

// compareInputs adds the model's settings to the digest of its weights and the rows, which was the fingerprint of earlier releases.
func (r *inferenceRank) compareInputs(digest string) error {
	fingerprint := record.Hash([]byte(digest + r.inputs.Settings))
	all, err := r.allGather("fingerprint", fingerprint)
	if err != nil {
		return err
	}
	if other := slices.IndexFunc(all, func(f string) bool { return f != all[0] }); other >= 0 {
		return exit.User(fmt.Errorf("the model or the rows differ between %s and %s; put the same files on all nodes", r.nodeNames[other/r.start.LocalRanks], r.nodeNames[0]))
	}
	if earlier := r.spec.Replies; earlier.Count > 0 && earlier.Fingerprint != fingerprint && earlier.Fingerprint != digest {
		return exit.User(fmt.Errorf("run.name: %s has replies to %s from another model, input or sampling; restore those, or choose another name", r.storage.location(), text.Count(earlier.Count, "row")))
	}
	r.rec.Data.Fingerprint = record.Known(fingerprint)
	return nil
}

// runPass closes the pass after a success. Its last barrier keeps a rank's memory until no peer reads it.
func (r *inferenceRank) runPass(pass *inference.Pass, plan *fsdp.Plan, isFirst bool) error {
	var comms fsdp.Comms
	if r.start.World > 1 {
		comms = plan.Mesh.Comms(r.backend.Comms)
	}
	err := pass.Load(plan, comms)
	if err == nil {
		err = r.endPhase(r.ctx, "load")
	}
	if err == nil && isFirst {
		err = r.announceStart()
	}
	if err == nil {
		err = pass.Run(r.ctx)
	}
	r.releaseTools(r.ctx, err, pass.ReleaseTools)
	if err == nil {
		computed, accepted := pass.Drafts()
		r.recordDrafts(plan, computed, accepted)
		r.recordGeneration(plan, pass.GenerationCounts())
		if warning := decode.PoolWarning(plan.Decoding, pass.GenerationCounts()); warning != "" {
			r.printLine("warning: %s; the replies are the same, but a job may be faster with a larger batch or more memory", warning)
		}
		err = r.send(event{Drafts: r.rec.Drafts, Generation: r.rec.Generation})
	}
	if err == nil {
		err = r.barrier()
	}
	if err != nil {
		return err
	}
	return pass.Close()
}

func (r *inferenceRank) announceStart() error {
	r.watchdog.enter("") // the collective timeout covers the passes
	r.reportPhase(inferencePhase)
	r.timePhase(inferenceTime(r.cfg))
	if err := r.send(event{Record: &r.rec, Started: true}); err != nil {
		return err
	}
	_, err := r.session.Exchange(r.session.Context(), exportBarrier, nil) // no reply may precede that event
	return err
}

// Answered implements inference.RowSharing.
func (r *inferenceRank) Answered(row int) bool { return r.spec.Replies.has(row) }
