package autoplan

import (
	"cmp"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

// SpeculationKey turns drafts on and off.
const SpeculationKey = "scaling.speculation"

// draftFill is the share of memory that drafts may take from the headroom. Without it they would
// never fit beside KV caches that have taken all other memory.
const draftFill = 0.01

// DraftsFit returns train.RankEnv.DraftsFit, which is nil if drafts are off. It uses the Config, Hardware and Memory.
func (p Problem) DraftsFit() func(*fsdp.Plan) bool {
	if p.Config.Scaling.Speculation == "off" {
		return nil
	}
	return func(plan *fsdp.Plan) bool { return p.fill(plan) <= predict.MaxFill(p.Hardware)+draftFill }
}

// WithDrafts returns the fullest rank's plan with the drafts that a run would add, or else plan itself.
func (p Problem) WithDrafts(plan *fsdp.Plan) *fsdp.Plan {
	if fits := p.DraftsFit(); fits != nil {
		if drafting := decode.FitDrafts(plan.Options, fsdp.FullestPlan, fits); drafting != nil {
			return drafting
		}
	}
	return plan
}

// DraftBytes returns the memory that WithDrafts would add. Planning a pipeline again takes seconds, so with
// adapters, whose LM head is not split, it counts only the rows of logits.
func (p Problem) DraftBytes(plan *fsdp.Plan) int64 {
	fits := p.DraftsFit()
	if fits == nil || plan.Strategy != fsdp.Pipeline || plan.Adapter == nil {
		return max(p.WithDrafts(plan).Bytes()-plan.Bytes(), 0)
	}
	return withLogitRows(plan, fits).Bytes() - plan.Bytes()
}

// LacksDrafts reports whether drafts are on, but not even their rows of logits fit beside plan. It plans nothing.
func (p Problem) LacksDrafts(plan *fsdp.Plan) bool {
	fits := p.DraftsFit()
	return fits != nil && decode.LacksDrafts(withLogitRows(plan, fits).Options)
}

// withLogitRows estimates WithDrafts by adding rows of logits to the arenas. The result may have no programs.
func withLogitRows(plan *fsdp.Plan, fits func(*fsdp.Plan) bool) *fsdp.Plan {
	enlarge := func(o fsdp.Options) (*fsdp.Plan, error) {
		larger := &fsdp.Plan{Options: o, Arenas: plan.Arenas}
		larger.Arenas[device.Local].Bytes += int64((o.Decoding.LogitRows-o.Decoding.Seqs)*o.Model.Vocab) * device.F32.Size()
		return larger, nil
	}
	return cmp.Or(decode.FitDrafts(plan.Options, enlarge, fits), plan)
}
