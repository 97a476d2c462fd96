package train

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const grpoHeldOutPrompts = 7

// grpoWork trains a toy model for three steps on chat prompts, with rewards that its samples sometimes earn.
func grpoWork(t *testing.T) Work {
	rows := func(first, n int) (text []byte) {
		for i := first; i < first+n; i++ {
			text = fmt.Appendf(text, `{"prompt":[{"role":"user","content":"%d%s"}],"answer":"o"}`+"\n", i, strings.Repeat(" fox", i%3))
		}
		return text
	}
	w := chatWork(t)
	w.Data.Validation = []string{w.Data.Path[0] + ".held-out.jsonl"}
	noError(t, errors.Join(os.WriteFile(w.Data.Path[0], rows(0, 12), 0o666),
		os.WriteFile(w.Data.Validation[0], rows(12, grpoHeldOutPrompts), 0o666)))
	w.Train.Objective, w.Train.GRPO = objectiveGRPO, grpo.Settings{
		Rewards: []string{"pattern:[a-f]", `pattern:\d`}, RewardWeights: []float64{1, 0.5},
		PromptsPerStep: 4, NumGenerations: 6, MaxCompletionLength: 6, Temperature: 1, ScaleRewards: "group",
	}
	w.Train.Steps = 3
	w.Train.Batch = 0
	w.Train.MicroBatch = 0
	w.Train.LR = 1e-2
	w.Train.Clip = 1
	w.Train.Optimizer = fsdp.Optimizer{Beta1: 0.9, Beta2: 0.95, Eps: 1e-4}
	noError(t, errors.Join(w.Train.Check()...))
	return w
}

func grpoOf(r *Run) *grpoTrainer { return r.trainer.(*grpoTrainer) }

// tieGroups makes the groups whose prompts match repeat their first completion.
func tieGroups(r *Run, matches func(step int, prompt []int32) bool) {
	grpoOf(r).AfterSampling = func(step int, requests []episode.Start, replies []episode.Episode) {
		for i, q := range requests {
			if matches(step, q.Prompt.PromptIDs) {
				replies[i] = replies[i-i%r.Work.Train.GRPO.NumGenerations]
			}
		}
	}
}

func TestGRPORaisesReward(t *testing.T) {
	w := grpoWork(t)
	w.Train.Steps = 25
	var saw seen
	sum, err := openOn(t, w, cpuDevice(t)).Train(t.Context(), &saw)
	noError(t, err)
	first, last := saw.steps[0].Metrics, saw.steps[len(saw.steps)-1].Metrics
	if !(last["reward"] > first["reward"]+0.3) || last["num_tokens"] != float64(sum.Tokens) {
		t.Errorf("first step: %v\nlast step: %v", first, last)
	}
	if want := first["rewards/pattern/mean"] + first["rewards/pattern_2/mean"]/2; math.Abs(first["reward"]-want) > 1e-12 {
		t.Errorf("the reward is %g, want the weighted sum %g", first["reward"], want)
	}
	if ev := sum.HeldOut; !slices.Equal(saw.evals, []int{0, 25}) || ev.Prompts != grpoHeldOutPrompts || ev.Loss != -ev.Metrics["reward"] {
		t.Errorf("evaluated steps %v, with the result %+v", saw.evals, ev)
	}
	steps, evaluations := w.Train.GRPO.MetricNames()
	slices.Sort(steps)
	slices.Sort(evaluations)
	if !slices.Equal(steps, slices.Sorted(maps.Keys(first))) || !slices.Equal(evaluations, slices.Sorted(maps.Keys(sum.HeldOut.Metrics))) {
		t.Errorf("MetricNames returns %v and %v, but the metrics are %v and %v", steps, evaluations, first, sum.HeldOut.Metrics)
	}
}

func TestGRPOSeveralRanksEqualOne(t *testing.T) {
	testtier.Long(t)
	w := grpoWork(t)
	for _, c := range []struct {
		name, scale    string
		prompts, ranks int
		strategy       fsdp.Strategy
		onlySecond     bool // all other groups of a step are tied
		updates        int
	}{
		{"uneven shares", "batch", 5, 2, fsdp.FullShard, false, 1},
		{"a rank has no prompt", "group", 2, 3, fsdp.FullShard, false, 1},
		{"a rank has nothing to train", "none", 4, 2, fsdp.NoShard, true, 1},
		{"a pipeline stage has nothing to train", "group", 4, 2, fsdp.Pipeline, true, 1},
		{"a rollout with uneven shares", "batch", 5, 2, fsdp.FullShard, false, 3},
		{"a rollout in which a rank skips steps", "group", 2, 3, fsdp.NoShard, false, 3},
		{"a rollout on a pipeline", "group", 3, 2, fsdp.Pipeline, false, 3},
	} {
		w.Train.GRPO.PromptsPerStep, w.Train.GRPO.ScaleRewards = c.prompts, c.scale
		w.Train.GRPO.UpdatesPerRollout, w.Train.GRPO.Epsilon = c.updates, 0.05
		run := func(ranks int, strategy fsdp.Strategy) ([]seen, []Summary, []float32) {
			saw := make([]seen, ranks)
			sums := make([]Summary, ranks)
			dir := filepath.Join(t.TempDir(), "model")
			noError(t, errors.Join(onRanks(w, ranks, sharded(strategy), func(ctx context.Context, _ func(), r *Run) (err error) {
				tieGroups(r, func(step int, prompt []int32) bool {
					return c.onlySecond && !slices.Equal(prompt, r.Data.Prompts.Step(step, c.prompts)[1].PromptIDs)
				})
				if sums[r.Plan.Rank], err = r.Train(ctx, &saw[r.Plan.Rank]); err != nil {
					return err
				}
				return r.Export(dir)
			})...))
			return saw, sums, exported(t, dir)
		}
		one, oneSum, want := run(1, fsdp.NoShard)
		several, sums, got := run(c.ranks, c.strategy)
		if m := one[0].steps[2].Metrics; c.updates > 1 && (m[grpo.LowClipMetric] == 0 || m[grpo.HighClipMetric] == 0) {
			t.Errorf("%s: a bound clips nothing: %v", c.name, m)
		}
		for rank, saw := range several {
			for i, a := range one[0].steps {
				b := saw.steps[i]
				if a.Loss != b.Loss && (c.updates == 1 || math.Abs(a.Loss-b.Loss) > 1e-5) || !(math.Abs(b.Norm/a.Norm-1) < 1e-4) {
					t.Errorf("%s: rank %d reports %+v, want %+v", c.name, rank, b, a)
				}
				for name, v := range a.Metrics {
					if !strings.HasSuffix(name, "_time") && math.Abs(b.Metrics[name]-v) > 1e-4 {
						t.Errorf("%s: rank %d, step %d: %s is %g, want %g", c.name, rank, a.Step, name, b.Metrics[name], v)
					}
				}
			}
			if a, b := oneSum[0].HeldOut.Metrics, sums[rank].HeldOut.Metrics; !maps.Equal(a, b) {
				t.Errorf("%s: rank %d evaluates %v, want %v", c.name, rank, b, a)
			}
		}
		if !slices.EqualFunc(got, want, func(a, b float32) bool { return math.Abs(float64(a-b)) < 1e-4 }) {
			t.Errorf("%s: the weights differ from those of one rank", c.name)
		}
	}
}

func TestGRPOSampledLogProbsEqualTrained(t *testing.T) {
	w, entropy := grpoWork(t), 0.0
	for _, w.Train.GRPO.Temperature = range []float64{0.5, 1, 1.7} {
		var saw seen
		r := openOn(t, w, cpuDevice(t))
		offset := []float32{0, 0, 0.25} // by step; the last shows that the metric detects a gap
		grpoOf(r).AfterSampling = func(step int, _ []episode.Start, replies []episode.Episode) {
			for _, reply := range replies {
				for i := range reply.LogProbs {
					reply.LogProbs[i] += offset[step]
				}
			}
		}
		_, err := r.Train(t.Context(), &saw)
		noError(t, err)
		for i, step := range saw.steps {
			if gap, ok := step.Metrics[grpo.LogProbGapMetric]; !ok || math.Abs(gap-float64(offset[i])) > 5e-6 {
				t.Errorf("temperature %g, step %d: the gap is %g, want %g", w.Train.GRPO.Temperature, step.Step, gap, offset[i])
			}
		}
		colder := entropy
		if entropy = saw.steps[0].Metrics["entropy"]; entropy <= colder || entropy > math.Log(float64(shape.Vocab)) {
			t.Errorf("temperature %g: the entropy is %g, after %g at a lower one", w.Train.GRPO.Temperature, entropy, colder)
		}
	}
}

func TestGRPOTiedStepRunsAdamWOnZeroGradient(t *testing.T) {
	r := openOn(t, grpoWork(t), cpuDevice(t))
	tieGroups(r, func(step int, _ []int32) bool { return step != 1 })
	history := [][]float32{weights(t, r.Engine)}
	saw := seen{stop: func(int) { history = append(history, weights(t, r.Engine)) }}
	_, err := r.Train(t.Context(), &saw)
	noError(t, err)
	for _, step := range []record.StepReport{saw.steps[0], saw.steps[2]} {
		if step.Norm != 0 || step.Loss != 0 || step.FLOPs != 0 || step.Targets == 0 || step.Metrics["frac_reward_zero_std"] != 1 {
			t.Errorf("a tied step reports %+v, %v", step, step.Metrics)
		}
	}
	if !slices.Equal(history[0], history[1]) || slices.Equal(history[2], history[3]) {
		t.Error("a tied step must move the weights by their momentum, and by nothing else")
	}
}

func TestGRPOCompletionsHaveDistinctSeeds(t *testing.T) {
	w, seeds := grpoWork(t), map[uint64]bool{}
	for _, w.Train.Seed = range []int64{0, 1, 0} {
		r := openOn(t, w, cpuDevice(t))
		grpoOf(r).AfterSampling = func(_ int, requests []episode.Start, _ []episode.Episode) {
			for _, q := range requests {
				seeds[q.Seed] = true
			}
		}
		_, err := r.Train(t.Context(), &seen{})
		noError(t, err)
	}
	if want := 2 * w.Train.Steps * w.Train.GRPO.PromptsPerStep * w.Train.GRPO.NumGenerations; len(seeds) != want {
		t.Errorf("got %d distinct seeds, want %d", len(seeds), want)
	}
}

func TestGRPOWarnsOfHighLearningRate(t *testing.T) {
	w, info := grpoWork(t), cpuDevice(t).Info()
	for _, c := range []struct {
		lr       float64
		loraRank int
		advised  string
	}{{3e-4, 0, "1e-05"}, {1e-4, 0, ""}, {3e-4, 4, ""}, {3e-3, 4, "0.0002"}} {
		w.Train.LR, w.Train.LoRA.Rank = c.lr, c.loraRank
		var advised string
		r, err := Check(t.Context(), w, RankEnv{}, info, func(format string, args ...any) {
			if line := fmt.Sprintf(format, args...); strings.HasPrefix(line, "warning: train.lr") {
				_, advised, _ = strings.Cut(line, "about ")
			}
		})
		noError(t, err)
		noError(t, r.Close())
		if advised != c.advised {
			t.Errorf("%+v: the warning advises %q", c, advised)
		}
	}
}
