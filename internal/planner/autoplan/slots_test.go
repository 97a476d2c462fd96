package autoplan

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// hybridProblem is a pipeline of four stages, whose last one has both attention blocks unless they are spread.
func hybridProblem(t *testing.T, mib int64, settings ...string) Problem {
	common := []string{
		strategyKey + "=pipeline", "train.micro_batch=1", "train.recompute=block", "data.sequence_length=4608", "train.grpo.max_completion_length=4096",
	}
	p := grpoProblem(t, mib, append(common, settings...)...)
	p.Model, _ = model.Builtin("qwen3.5-4b")
	p.Model.Layers = 8
	p.Model.Vocab = 1024
	return p
}

func TestGRPOUsesEverySlotThatFits(t *testing.T) {
	testtier.Long(t)
	for i := range int64(4) {
		for _, p := range []Problem{grpoProblem(t, 1100+37*i, replicated, "train.recompute=block"), hybridProblem(t, 2600+370*i)} {
			grpoChoice(t, p)
			search, full := withoutPages(t, p)
			plan, o := full.Plan, full.Plan.Options
			o.Decoding.Seqs++
			o.Decoding.Prefill = search.Base.Decoding.Prefill
			o.Decoding = o.Decoding.ForGPU()
			wider, err := fsdp.FullestPlan(o)
			if err != nil {
				t.Fatal(err)
			}
			if limit := predict.MaxFill(p.Hardware); p.fill(plan) > limit || p.fill(wider) <= limit {
				t.Errorf("%s: %d slots fill %.4f of the memory, and one more %.4f", plan.Strategy, plan.Decoding.Seqs, p.fill(plan), p.fill(wider))
			}
		}
	}
}

func TestGRPOSpreadsBlocksOnlyForGain(t *testing.T) {
	testtier.Long(t)
	_, spread := withoutPages(t, hybridProblem(t, 3000))
	_, cyclic := withoutPages(t, hybridProblem(t, 3000, placementKey+"=cyclic"))
	slots := spread.Plan.Decoding.Seqs
	if !spread.Plan.SpreadBlocks || cyclic.Plan.SpreadBlocks ||
		2*slots < 3*cyclic.Plan.Decoding.Seqs || spread.Prediction.Step >= cyclic.Prediction.Step {
		t.Errorf("auto has %d slots and takes %g s; cyclic has %d and takes %g s", slots, spread.Prediction.Step, cyclic.Plan.Decoding.Seqs, cyclic.Prediction.Step)
	}
	if !grpoChoice(t, hybridProblem(t, 3000, fmt.Sprint(slotsKey, "=", slots))).Plan.SpreadBlocks {
		t.Error("slots that fit only with spread blocks did not get them")
	}
	for _, mib := range []int64{14000, 20000} { // nearly all slots fit, or all
		if p := grpoChoice(t, hybridProblem(t, mib)).Plan; p.SpreadBlocks {
			t.Errorf("%d MiB: spread the blocks for %d slots", mib, p.Decoding.Seqs)
		}
	}
}

func TestGRPOResumeKeepsPlacement(t *testing.T) {
	testtier.Long(t)
	cyclic := solve(t, hybridProblem(t, 3000, placementKey+"=cyclic"), nil) // it names no placement, as in v0.8.0
	spread := solve(t, hybridProblem(t, 3000), nil)
	if cyclic.Settings[placementKey] != "" || spread.Settings[placementKey] != "spread" {
		t.Fatalf("chose %v and %v", cyclic.Settings, spread.Settings)
	}
	for _, saved := range []*record.Auto{cyclic, spread} {
		if got := solve(t, hybridProblem(t, 3000), saved); !got.FromCheckpoint || !maps.Equal(got.Settings, saved.Settings) {
			t.Errorf("resuming %+v gives %+v", saved, got)
		}
	}
}

func TestUnusedPlacementWarns(t *testing.T) {
	const spread = placementKey + "=spread"
	if got := UnusedWarning(grpoChoice(t, grpoProblem(t, 8192, replicated, spread)).Plan); !strings.HasPrefix(got, placementKey) {
		t.Errorf("without a pipeline, the warning is %q", got)
	}
	if got := UnusedWarning(grpoChoice(t, hybridProblem(t, 20000, spread)).Plan); got != "" {
		t.Errorf("in a pipeline, the warning is %q", got)
	}
}

func TestInferenceSpreadsBlocksOnlyForGain(t *testing.T) {
	p := Inference{Problem: hybridProblem(t, 2000)}
	o := fsdp.Options{
		Model: p.Model, Type: p.Config.Train.Type(), FrozenWeights: true,
		Decoding: fsdp.Decoding{Seqs: 1, CacheLen: 4096, Prefill: 8},
	}
	for rows, wantSpread := range map[int]bool{16: false, 2000: true} {
		c, err := p.Choose(o, Demand{Rows: rows, PromptTokens: 100, ReplyTokens: 3000})
		if err != nil || c.SpreadBlocks != wantSpread || strings.Contains(c.String(), "spread") != wantSpread {
			t.Fatalf("%d rows: chose %v (%v)", rows, c, err)
		}
		wider, err := fsdp.FullestPlan(withBatch(c.Options, c.Decoding.Seqs+1))
		if err != nil || wantSpread && p.fill(wider) <= predict.MaxFill(p.Hardware) {
			t.Errorf("%v: another slot fits (%v)", c, err)
		}
	}
}

func TestDraftBytesMatchPlannedPipeline(t *testing.T) {
	p := hybridProblem(t, 4000)
	p.Model.Vocab = 65536
	plan := grpoChoice(t, p).Plan
	want := p.WithDrafts(plan).Bytes() - plan.Bytes()
	if got := p.DraftBytes(plan); want == 0 || got > want || got < want*99/100 {
		t.Errorf("counted %d bytes, and the plan adds %d", got, want)
	}
}
