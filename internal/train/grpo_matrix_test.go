package train

import (
	"context"
	"errors"
	"fmt"
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/pairwise"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// grpoFamilyWork is grpoWork on a random model of a family, with the method full, lora or nf4. Its
// sequences are so short that groups are split, and two ranks get unequal numbers of prompts.
func grpoFamilyWork(t *testing.T, w Work, family, method string) Work {
	w.Model = t.TempDir()
	switch family {
	case "llama", "qwen2", "qwen3":
		noError(t, hubmodel.WriteForGPU(w.Model, family))
	case "qwen3_5":
		noError(t, hubmodel.Write(w.Model, 2))
	case "qwen3_vl":
		noError(t, hubmodel.WriteVL(w.Model, family))
	default:
		noError(t, hubmodel.WriteExperts(w.Model, family))
	}
	w.Train.LoRA = map[string]LoRA{"lora": {Rank: 4, Base: "full"}, "nf4": {Rank: 4, Base: "nf4"}}[method]
	w.Data.SequenceLength = 48
	w.Train.Steps = 2
	w.Train.Optimizer.Eps = 1e-2
	w.Train.GRPO.PromptsPerStep, w.Train.GRPO.Temperature = 3, 1.5
	w.Train.GRPO.Rewards = []string{"pattern:[a-z]", "pattern:[A-Z]"} // each matches often, so few groups tie
	return w
}

// checkGRPOSteps compares two runs. An equal loss shows equal advantages and lengths. A small gap
// between sampled and trained log-probabilities shows that generation used the current weights.
func checkGRPOSteps(t *testing.T, got, want []record.StepReport) {
	t.Helper()
	if len(got) != len(want) || len(want) < 2 {
		t.Fatalf("got %d steps, want %d", len(got), len(want))
	}
	for i, w := range want {
		g := got[i]
		if w.Metrics["generation_time"] == 0 { // a later step of a rollout, whose loss depends on the weights
			if !(math.Abs(g.Loss-w.Loss) < 1e-4) || g.Metrics["reward"] != w.Metrics["reward"] || !(math.Abs(g.Norm/w.Norm-1) < 1e-3) {
				t.Errorf("got %+v, want %+v", g, w)
			}
			continue
		}
		if g.Loss != w.Loss || g.Metrics["reward"] != w.Metrics["reward"] || !(math.Abs(g.Norm/w.Norm-1) < 1e-3) {
			t.Errorf("got %+v, want %+v", g, w)
		}
		if gap, ok := g.Metrics[grpo.LogProbGapMetric]; !ok || gap > 2e-5 {
			t.Errorf("step %d: the sampled and trained log-probabilities differ by %g", g.Step, gap)
		}
	}
}

func TestGRPOMatrixMatchesOneRank(t *testing.T) {
	testtier.Long(t)
	type variant struct {
		family, method, overlap string
		strategy                fsdp.Strategy
		microBatch, updates     int
	}
	base, onOneRank := grpoWork(t), map[string][]record.StepReport{}
	for i, c := range pairwise.Cover([]pairwise.Factor[variant]{
		pairwise.Of("family", func(v *variant, x string) { v.family = x }, "llama", "qwen2", "qwen3", "qwen3_vl", "qwen3_5", "qwen3_moe", "qwen3_5_moe"),
		pairwise.Of("method", func(v *variant, x string) { v.method = x }, "full", "lora", "nf4"),
		pairwise.Of("strategy", func(v *variant, x fsdp.Strategy) { v.strategy = x }, append(fsdp.Strategies(), fsdp.Pipeline)...),
		pairwise.Of("overlap", func(v *variant, x string) { v.overlap = x }, "basic", "full"),
		pairwise.Of("micro-batch", func(v *variant, n int) { v.microBatch = n }, 1, 2, 12), // 12 sequences hold any step
		pairwise.Of("updates", func(v *variant, n int) { v.updates = n }, 1, 2),
	}, func(variant) bool { return true }, 0) {
		t.Run(c.Name, func(t *testing.T) {
			testtier.EveryNth(t, i, 2)
			v := c.It
			w, sharding := grpoFamilyWork(t, base, v.family, v.method), sharded(v.strategy)
			w.Train.GRPO.UpdatesPerRollout = v.updates
			run := func(ranks int) []record.StepReport {
				saw := make([]seen, ranks)
				noError(t, errors.Join(onRanks(w, ranks, sharding, func(ctx context.Context, _ func(), r *Run) error {
					_, err := r.Train(ctx, &saw[r.Plan.Rank])
					return err
				})...))
				return saw[ranks-1].steps
			}
			key := fmt.Sprintln(v.family, v.method, v.updates)
			if onOneRank[key] == nil {
				onOneRank[key] = run(1)
			}
			w.Train.MicroBatch, sharding.Overlap = v.microBatch, v.overlap
			checkGRPOSteps(t, run(2), onOneRank[key])
		})
	}
}
