package train

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// stepsOnRanks trains after prepare has run on each rank, and returns the last rank's steps.
func stepsOnRanks(t *testing.T, w Work, ranks int, strategy fsdp.Strategy, prepare func(*Run)) []record.StepReport {
	saw := make([]seen, ranks)
	noError(t, errors.Join(onRanks(w, ranks, sharded(strategy), func(ctx context.Context, _ func(), r *Run) error {
		prepare(r)
		_, err := r.Train(ctx, &saw[r.Plan.Rank])
		return err
	})...))
	return saw[ranks-1].steps
}

func neverStop(int32) bool { return false }

// unchangedGSPOWork is one rollout of four steps in bf16, with GSPO's usual bound and a rate that changes nothing.
func unchangedGSPOWork(t *testing.T, family string, replyTokens int) Work {
	w := grpoFamilyWork(t, grpoWork(t), family, "lora")
	w.Data.Validation = nil
	w.Data.SequenceLength = 48 + replyTokens
	w.Train.Precision = "bf16"
	w.Train.LR = 1e-30
	w.Train.Steps = 4
	g := &w.Train.GRPO
	g.Rewards = []string{"pattern:^[ -O]", "pattern:[P-~]$", "pattern:a", "pattern:7"}
	g.RewardWeights = []float64{1, 2, 4, 8}
	g.MaxCompletionLength = replyTokens
	g.ImportanceSamplingLevel = "sequence"
	g.UpdatesPerRollout = 4
	g.Epsilon = 0.0003
	return w
}

func checkNothingClipped(t *testing.T, w Work, steps []record.StepReport) {
	t.Helper()
	t.Logf("sampling and training differ by %g per token", steps[0].Metrics[grpo.LogProbGapMetric])
	for _, s := range steps[1:4] {
		m := s.Metrics
		if m[grpo.ClipMetric] != 0 || m[grpo.LogProbGapMetric] != 0 || s.Norm == 0 ||
			int(m["completions/min_length"]) != w.Train.GRPO.MaxCompletionLength {
			t.Errorf("step %d has the gradient norm %g, and %v", s.Step, s.Norm, m)
		}
	}
}

func TestGSPOClipsNothingForUnchangedWeights(t *testing.T) {
	testtier.Long(t)
	for family, strategy := range map[string]fsdp.Strategy{"qwen3": fsdp.FullShard, "qwen3_5": fsdp.Pipeline} {
		w := unchangedGSPOWork(t, family, 208)
		checkNothingClipped(t, w, stepsOnRanks(t, w, 2, strategy, func(r *Run) { grpoOf(r).Generator.IsStop = neverStop }))
	}
}

func TestGRPOLossTypesAndRoundsIgnoreRanks(t *testing.T) {
	testtier.Long(t)
	w := grpoWork(t)
	w.Train.Steps = 4
	g := &w.Train.GRPO
	g.NumGenerations = 3
	g.UpdatesPerRollout = 3
	g.Epsilon = 0.05
	g.Beta = 0.1
	g.TopP = 0.9
	g.MaxSamplingRounds = 3
	stopOften := func(r *Run) { grpoOf(r).Generator.IsStop = func(id int32) bool { return id%6 == 0 } }
	for g.LossType, g.ImportanceSamplingLevel = range map[string]string{"grpo": "sequence", "dr_grpo": "token"} {
		one := stepsOnRanks(t, w, 1, fsdp.NoShard, stopOften)
		if m := one[2].Metrics; m[grpo.ReplacedMetric] == 0 || m[grpo.ClipMetric] == 0 {
			t.Errorf("%s: nothing is replaced or clipped: %v", g.LossType, m)
		}
		for strategy, ranks := range map[fsdp.Strategy]int{fsdp.FullShard: 3, fsdp.Pipeline: 2} {
			for i, got := range stepsOnRanks(t, w, ranks, strategy, stopOften) {
				want := one[i]
				if !(math.Abs(got.Loss-want.Loss) < 1e-5 && math.Abs(got.Norm/want.Norm-1) < 1e-5) {
					t.Errorf("%s, %s: got %+v, want %+v", g.LossType, strategy, got, want)
				}
				for name, v := range want.Metrics {
					if !strings.HasSuffix(name, "_time") && math.Abs(got.Metrics[name]-v) > 1e-4 {
						t.Errorf("%s, %s, step %d: %s is %g, want %g", g.LossType, strategy, got.Step, name, got.Metrics[name], v)
					}
				}
			}
		}
	}
}

func TestGRPOReplacesTiedGroups(t *testing.T) {
	w := grpoWork(t)
	w.Train.Steps = 1
	size := w.Train.GRPO.NumGenerations
	for bound, groupsByRound := range map[int][]int{2: {4, 3}, 9: {4, 3, 2, 1}} {
		w.Train.GRPO.MaxSamplingRounds = bound
		r := openOn(t, w, cpuDevice(t))
		var sampled []int
		var rewarded []episode.Episode
		seeds := map[uint64]bool{}
		prompts := map[string]bool{}
		// Only the first completion of each round earns a reward.
		grpoOf(r).AfterSampling = func(_ int, starts []episode.Start, episodes []episode.Episode) {
			for i, start := range starts {
				seeds[start.Seed] = true
				prompts[start.Prompt.Where] = true
				episodes[i].IDs = slices.Repeat(r.Data.Tokenizer.Encode(nil, "x"), len(episodes[i].IDs))
			}
			copy(episodes[0].IDs, r.Data.Tokenizer.Encode(nil, "a"))
			sampled = append(sampled, len(starts)/size)
			rewarded = append(rewarded, episodes[0])
		}
		var saw seen
		_, err := r.Train(t.Context(), &saw)
		noError(t, err)
		if !slices.Equal(sampled, groupsByRound) || len(prompts) <= 4 {
			t.Errorf("bound %d: the rounds have %v groups for %d prompts, want %v", bound, sampled, len(prompts), groupsByRound)
		}
		rounds := float64(len(sampled))
		groups := float64(len(seeds) / size)
		for name, want := range map[string]float64{
			"reward": rounds / float64(len(seeds)), "frac_reward_zero_std": 1 - rounds/groups,
			"sampling/rounds": rounds, grpo.ReplacedMetric: groups - 4, "sampling/tied_groups": 4 - rounds,
		} {
			if got := saw.steps[0].Metrics[name]; math.Abs(got-want) > 1e-12 {
				t.Errorf("bound %d: %s is %g, want %g", bound, name, got, want)
			}
		}
		for group, e := range rewarded {
			if kept := grpoOf(r).Rollout; kept.Episodes[group*size].Prompt != e.Prompt || kept.Advantages[group*size] <= 0 {
				t.Errorf("bound %d: place %d lacks the group of its round; the advantages are %v", bound, group, kept.Advantages)
			}
		}
	}
}
