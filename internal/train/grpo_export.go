package train

import (
	"cmp"
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/layout"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/safetensors"
	"github.com/gofsdp/gofsdp/internal/safetensors/floats"
	"github.com/gofsdp/gofsdp/internal/train/loader"
	"github.com/gofsdp/gofsdp/internal/train/roles"
	"github.com/gofsdp/gofsdp/model"
)

// EvaluateExport returns the held-out reward of the exported weights of a finished GRPO run, because
// rounding to bf16 can undo small updates. It gives the engine the file's values, so it must be the run's
// last use. It is collective. The result is zero for other objectives, without held-out prompts, and for
// exports that the engine cannot hold: a merge with a quantized base, and an int8 run's adapter, which is for the original base.
func (r *Run) EvaluateExport(ctx context.Context, sum Summary) (_ Evaluation, err error) {
	switch s := r.Work.Train; {
	case !s.objective().evaluatesExport || r.Work.size(r.Data).heldOut == 0 || s.LoRA.mergesQuantized() || r.Plan.Int8:
		return Evaluation{}, nil
	case !s.EvaluatesExport(): // nothing is rounded
		return sum.HeldOut, nil
	}
	rounding := exportRounder{r.Layout(), r.exportsStochastically()}
	err = rounding.roundWeights(r.Engine, r.tick)
	if err == nil && (r.Plan.Adapter != nil || r.Plan.Parts != nil) {
		err = r.mergeIntoEngine(rounding)
	}
	if err == nil {
		err = r.barrier()
	}
	if err == nil {
		err = r.Engine.Refresh()
	}
	if err != nil {
		return Evaluation{}, fmt.Errorf("evaluating the export: %w", err)
	}
	return r.Evaluate(ctx, 0)
}

// roundsExport reports whether the export has other values than the engine.
func (s Settings) roundsExport() bool {
	return s.Export == "bf16" && s.ExportsModel()
}

// exportRounder rounds weights as an export does.
type exportRounder struct {
	layout     layout.Layout
	stochastic bool
}

// round replaces a parameter's values, from element first on, by those of the export.
func (x exportRounder) round(param string, first int, values []float32) {
	if x.layout.KeepsF32(param) {
		return
	}
	encoded := make([]byte, 2*len(values))
	floats.EncodeWeights(encoded, values, safetensors.BF16, x.stochastic, param, first)
	floats.Decode(values, encoded, safetensors.BF16)
}

// roundWeights rounds this rank's master weights of the model's own parameters.
func (x exportRounder) roundWeights(e *fsdp.Engine, tick func()) error {
	buffer := make([]float32, pieceLen)
	for _, p := range roles.Trained(&e.Plan.Options) {
		begin, n := e.Owned(p.Name)
		for first := begin; first < begin+n; first += pieceLen {
			values := buffer[:min(pieceLen, begin+n-first)]
			if err := e.ReadOwned(p.Name, first, values); err != nil {
				return err
			}
			x.round(p.Name, first, values)
			if err := e.WriteOwned(p.Name, first, values); err != nil {
				return err
			}
			tick()
		}
	}
	return nil
}

// mergeIntoEngine replaces the frozen weights by those of the export, and zeroes any adapter's update.
func (r *Run) mergeIntoEngine(x exportRounder) error {
	spec := cmp.Or(r.Plan.Adapter, &model.AdapterSpec{})
	tensors, err := r.gatherer().adapter(true)
	if err != nil {
		return err
	}
	err = r.withBase(func(base peft.ReadFunc) error {
		merged := peft.Merge(base, r.Model.Config, spec, tensors)
		rounded := func(param string, first int, dst []float32) {
			merged(param, first, dst)
			x.round(param, first, dst)
			r.tick()
		}
		if r.Plan.Images.Train {
			if err := r.Engine.WriteVision(rounded); err != nil {
				return err
			}
		}
		return loader.WriteShards(r.Engine, roles.FrozenInDecoder(&r.Plan.Options), rounded, func() {})
	})
	if err != nil {
		return err
	}
	for _, m := range spec.Modules {
		clear(tensors[m.B()])
	}
	return loader.WriteAdapter(r.Engine, tensors)
}
