package train

import (
	"cmp"
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/train/loader"
)

// Pass is a method of Inference that has read its input, but has not loaded the model. Execute runs it. The owner
// of several ranks instead plans it from Options and Demand, and calls Load, Run and Close on each rank.
type Pass struct {
	Options fsdp.Options // for one device
	Demand  Demand

	in      Inference
	input   inferenceInput
	adapter *peft.Adapter // may be nil
	weights *hf.Weights   // nil without a device, and after Load
	model   *Ready        // nil before Load
	run     func(context.Context, *Ready) error
}

// shapeFunc reads the input of a pass, sizes the options for it, and describes it.
type shapeFunc func(*fsdp.Options, *inferenceInput, *Demand) error

func (in Inference) prepare(shape shapeFunc, run func(context.Context, *Ready) error) (*Pass, error) {
	src, a, err := peft.Resolve(in.Model, in.Base)
	if err == nil {
		err = in.checkInt8(src, a)
	}
	if err != nil {
		return nil, exit.User(err)
	}
	p := &Pass{Options: in.options(src, a), in: in, input: inferenceInput{src: a.Model(src)}, adapter: a, run: run}
	o := &p.Options
	if p.input.tok, p.weights, err = in.openFiles(src, a); err == nil {
		err = shape(o, &p.input, &p.Demand)
	}
	if err == nil {
		err = p.input.planImages(o, p.Demand)
	}
	if err == nil && p.weights != nil && o.Images.MaxTokens > 0 {
		_, err = p.weights.Vision(o.Images.Vision, o.Model.Hidden)
	}
	if err != nil {
		return nil, errors.Join(exit.User(err), p.Close())
	}
	imagefeed.NoteVideoLimits(p.input.images, orDiscard(in.Log))
	return p, nil
}

// Execute loads the model on the Inference's device or Ranks, runs the pass and closes it.
func (p *Pass) Execute(ctx context.Context) error {
	ranks := p.in.Ranks
	err := p.planAndLoad()
	if err == nil {
		err = p.Run(ctx)
	}
	if ranks != nil && p.model != nil {
		err = ranks.Done(err)
	}
	return errors.Join(err, p.Close())
}

func (p *Pass) planAndLoad() error {
	in := p.in
	if in.Ranks == nil {
		return exit.User(p.loadAlone())
	}
	plan, err := in.Ranks.Plan(p.Options, p.Demand)
	if err != nil {
		return err
	}
	comms, err := in.Env.Join(plan)
	if err == nil {
		err = p.Load(plan, comms)
	}
	if err != nil {
		return err
	}
	return in.Ranks.Loaded()
}

func (p *Pass) planAlone() (*fsdp.Plan, error) {
	if plan, err := p.in.Env.planWithDrafts(p.Options); plan != nil || err != nil {
		return plan, err
	}
	plan, err := fsdp.NewPlan(p.Options)
	if err == nil {
		err = p.in.checkFit(plan)
	}
	if err != nil {
		return nil, err
	}
	return p.in.Env.widenPrefill(plan, p.in.Device.Info())
}

func (p *Pass) loadAlone() error {
	plan, err := p.planAlone()
	if err == nil && p.adapter != nil {
		err = p.adapter.VerifyBase(context.Background(), p.input.src.Dir, p.weights)
	}
	if err != nil {
		return err
	}
	p.in.Env.noteMissingDrafts(plan, orDiscard(p.in.Log))
	return p.Load(plan, fsdp.Comms{})
}

// Load fills an engine with the weights. The caller checks that the base of an adapter is the recorded one.
func (p *Pass) Load(plan *fsdp.Plan, comms fsdp.Comms) error {
	defer p.closeWeights()
	e, err := cmp.Or(p.in.Env.Flight, fsdp.NewFlight()).NewEngine(plan, p.in.Device, comms)
	if err != nil {
		return loader.ExplainIntegerGEMM(err, "--quantize", "leave the flag out")
	}
	p.model = &Ready{Engine: e, Tokenizer: p.input.tok}
	if loader.IgnoresWeights(p.in.Device) {
		return nil
	}
	tick := p.in.Env.Progress
	if tick == nil {
		tick = func() {}
	}
	saved := loader.Saved{Source: p.input.src, Weights: p.weights, Adapter: p.adapter}
	p.model.images, err = saved.Write(e, p.input.images, tick)
	imagefeed.WarnOfDamage(p.input.images, p.in.Env.warner(p.in.Log))
	if p.input.agent != nil {
		p.input.agent.Images.Attach(p.model.images, e)
	}
	return err
}

// Run is collective, and delivers the results. Call it once all ranks have loaded.
func (p *Pass) Run(ctx context.Context) error {
	if err := p.model.Engine.Refresh(); err != nil {
		return err
	}
	return p.run(ctx, p.model)
}

// Drafts is that method of the pass's engine. Call it between Load and Close.
func (p *Pass) Drafts() (computed, accepted int64) { return p.model.Engine.Drafts() }

// GenerationCounts is that method of the pass's engine. Call it between Load and Close.
func (p *Pass) GenerationCounts() fsdp.GenerationCounts { return p.model.Engine.GenerationCounts() }

// Close frees the input and the engine. It may be repeated.
func (p *Pass) Close() (err error) {
	p.closeWeights()
	if p.model != nil {
		err = p.model.Close()
	}
	if p.input.dataset != nil {
		err = errors.Join(err, p.input.dataset.Close())
	}
	if p.input.agent != nil {
		p.input.agent.close()
	}
	if p.input.queue != nil {
		p.input.queue.Close()
	}
	p.model, p.input.dataset = nil, nil
	return err
}

func (p *Pass) closeWeights() {
	if p.weights != nil {
		_ = p.weights.Close() // only read
		p.weights = nil
	}
}
