package train

import (
	"context"
	"errors"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// trainWithWrongLogProbs trains two rollouts of three steps, whose sampled log-probabilities are too low by 1.
func trainWithWrongLogProbs(t *testing.T, w Work, ranks int, strategy fsdp.Strategy) []record.StepReport {
	w.Train.Steps, w.Train.GRPO.UpdatesPerRollout = 6, 3
	saw, sharding := make([]seen, ranks), sharded(strategy)
	sharding.Overlap = "full"
	noError(t, errors.Join(onRanks(w, ranks, sharding, func(ctx context.Context, _ func(), r *Run) error {
		if w.Train.GRPO.HasTools() {
			scriptTurns(r, randomCalls)
		}
		grpoOf(r).AfterSampling = func(_ int, _ []episode.Start, episodes []episode.Episode) {
			for _, e := range episodes {
				for i := range e.LogProbs {
					e.LogProbs[i]--
				}
			}
		}
		_, err := r.Train(ctx, &saw[r.Plan.Rank])
		return err
	})...))
	return saw[0].steps
}

func TestGRPOOnInt8BaseHasRatiosOfOneForUnchangedWeights(t *testing.T) {
	testtier.Long(t)
	for _, strategy := range append(fsdp.Strategies(), fsdp.Pipeline) {
		t.Run(string(strategy), func(t *testing.T) {
			if strategy != fsdp.FullShard && strategy != fsdp.Pipeline {
				testtier.Full(t) // TestGRPOMatrixMatchesOneRank has the others
			}
			agent := agentWork(t, "qwen3_5", "RESET", `f" number {next(self.resets)}"`)
			agent.Train.GRPO.Beta = 0.5
			for name, w := range map[string]Work{"one turn": grpoFamilyWork(t, grpoWork(t), "qwen2", "full"), "tools and KL": agent} {
				w.Train.LoRA, w.Train.LR = LoRA{Rank: 4, Base: "int8"}, 1e-30
				for i, s := range trainWithWrongLogProbs(t, w, 2, strategy) {
					gap, clipped := s.Metrics[grpo.LogProbGapMetric], s.Metrics[grpo.ClipMetric]
					if first := i%3 == 0; first != (gap != 0) || clipped != 0 || s.Norm == 0 {
						t.Errorf("%s, step %d: the gap is %g, the clipped share %g, and the norm %g", name, s.Step, gap, clipped, s.Norm)
					}
				}
			}
		})
	}
}

func TestGRPOSourceOfOldLogProbs(t *testing.T) {
	testtier.Long(t)
	w := grpoFamilyWork(t, grpoWork(t), "qwen2", "lora")
	// On int8, the gap is that of the update alone. Other bases keep the sampled values.
	for base, want := range map[string][2]float64{"int8": {1e-4, 0.3}, "full": {0.7, 1.3}} {
		w.Train.LoRA.Base = base
		second := trainWithWrongLogProbs(t, w, 1, fsdp.NoShard)[1]
		if gap := second.Metrics[grpo.LogProbGapMetric]; gap < want[0] || gap > want[1] {
			t.Errorf("%s: the second step's gap is %g, want it in %v", base, gap, want)
		}
	}
}
