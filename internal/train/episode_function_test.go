package train

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// functionWork trains a toy model on a function of testdata/episodes.py.
func functionWork(t *testing.T, family, function string) Work {
	t.Helper()
	w := agentWork(t, family)
	g := &w.Train.GRPO
	g.EnvironmentFactory = ""
	g.Episode = "testdata/episodes.py:" + function
	g.MaxCompletionLength = 8
	if function == "screenshots" {
		g.MaxEpisodeImages = 2
	}
	noError(t, errors.Join(w.Train.Check()...))
	return w
}

func seededWords(q decode.Request, _ int) string { return fmt.Sprint("w", q.Seed%5) }

// sampleSteps trains with the model's own samples, and returns rank 0's reports without their times.
func sampleSteps(t *testing.T, w Work, ranks int, sharding fsdp.Sharding) []record.StepReport {
	t.Helper()
	saw := make([]seen, ranks)
	noError(t, errors.Join(onRanks(w, ranks, sharding, func(ctx context.Context, _ func(), r *Run) error {
		_, err := r.Train(ctx, &saw[r.Plan.Rank])
		return err
	})...))
	return saw[0].steps
}

func TestFunctionEpisodesDoNotDependOnSlotsRanksOrDelays(t *testing.T) {
	testtier.Long(t)
	for i, c := range []struct{ family, function string }{{"qwen3", "branching"}, {"qwen3_5", "screenshots"}} {
		w := functionWork(t, c.family, c.function)
		w.Train.GRPO.LossType = "grpo"
		w.Train.GRPO.Beta = 0.1
		want := sampleSteps(t, w, 1, fsdp.Sharding{})
		if m := want[0].Metrics; m["episodes/mean_calls"] != 4 || !(m["sampling/sampling_logp_difference/mean"] < 1e-5) || want[0].Norm == 0 {
			t.Fatalf("%s: the calls were not trained after their prompts: %v", c.family, m)
		}
		// Without FULL=1, each family gets one of the slot counts and one of the layouts.
		for j, slots := range []int{20, 1} {
			t.Run(fmt.Sprint(c.family, " with ", slots, " slots"), func(t *testing.T) {
				testtier.EveryNth(t, i+j, 2)
				w.Train.GRPO.GenerationBatch = slots
				if got := sampleSteps(t, w, 1, fsdp.Sharding{}); got[1].Norm != want[1].Norm {
					t.Errorf("the second norm is %v, want %v", got[1].Norm, want[1].Norm)
				}
			})
		}
		w.Train.GRPO.GenerationBatch = 3
		for j, layout := range []struct {
			ranks    int
			sharding fsdp.Sharding
		}{{2, fsdp.Sharding{Strategy: "pipeline"}}, {3, fsdp.Sharding{}}} {
			t.Run(fmt.Sprint(c.family, " on ", layout.ranks, " ranks"), func(t *testing.T) {
				testtier.EveryNth(t, i+j, 2)
				checkAgentSteps(t, sampleSteps(t, w, layout.ranks, layout.sharding), want)
			})
		}
	}
}

func TestEqualRequestsAreSampledAnew(t *testing.T) {
	testtier.Long(t)
	if m := sampleSteps(t, functionWork(t, "qwen3", "repeating"), 1, fsdp.Sharding{})[0].Metrics; m["reward"] < 2.5 {
		t.Errorf("three equal requests at temperature 0 got %g different replies", m["reward"])
	}
}

func TestCaughtOverflowTrainsEarlierCalls(t *testing.T) {
	testtier.Long(t)
	a := trainAgent(t, functionWork(t, "qwen3", "overflowing"), seededWords)
	if e := a.episodes[0]; a.metric("reward") < 10 || len(e.ModelCalls) != 4 || len(e.Branches()) != 1 || a.steps[0].Norm == 0 {
		t.Errorf("%d calls in %d branches, with %v", len(e.ModelCalls), len(e.Branches()), a.steps[0].Metrics)
	}
	if idle := a.metric("episodes/idle_share_of_time"); a.metric("episodes/refusals/context_length") != 1 || !(0 < idle && idle < 1) {
		t.Errorf("got %v", a.steps[0].Metrics)
	}
}

func TestEpisodesThatAwaitEachOtherShareOneSlot(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "meeting")
	w.Train.Steps = 1
	w.Train.GRPO.GenerationBatch = 1
	if calls := trainAgent(t, w, seededWords).metric("episodes/mean_calls"); calls != 2 {
		t.Errorf("got %g calls", calls)
	}
}

func TestBurstOfEpisodesConnects(t *testing.T) {
	testtier.Full(t)
	w := functionWork(t, "qwen3", "once")
	w.Train.Steps = 1
	w.Train.GRPO.PromptsPerStep = 8
	w.Train.GRPO.NumGenerations = 125 // their rewards tie, which stops a run at 1,024 episodes
	if a := trainAgent(t, w, seededWords); a.steps[0].Targets != 1000 {
		t.Errorf("got %d tokens", a.steps[0].Targets)
	}
}

func TestExceptionsAndHungThreadsCostOnlyTheirEpisodes(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "faulty")
	w.Train.Steps = 1
	w.Train.GRPO.NumGenerations = 8
	w.Train.GRPO.ToolTimeout = 2 * time.Second
	w.Train.GRPO.MaxFailedEpisodes = 0.95
	a := trainAgent(t, w, seededWords)
	var failures string
	for _, e := range a.episodes {
		failures += fmt.Sprintln(e.Failure)
	}
	if !strings.Contains(failures, "ValueError: bad move with REDACTED") || !strings.Contains(failures, "neither called the model nor returned") || a.metric("reward") != 1 {
		t.Errorf("reward %g, and the failures:\n%s", a.metric("reward"), failures)
	}
}

func TestFunctionErrorsStopAllRanks(t *testing.T) {
	testtier.Long(t)
	for function, want := range map[string]string{"silent": "without calling the model", "absent": "has called the model", "scoring": "model.score cannot be combined with train.grpo.max_sampling_rounds"} {
		w := functionWork(t, "qwen3", function)
		w.Train.GRPO.MaxSamplingRounds = 2
		errs := onRanks(w, 2, fsdp.Sharding{}, func(ctx context.Context, _ func(), r *Run) error {
			_, err := r.Train(ctx, new(seen))
			return err
		})
		if slices.Contains(errs, nil) || !strings.Contains(fmt.Sprint(errs), want) {
			t.Errorf("%s: got %v", function, errs)
		}
	}
}

func TestScoredCallsAreComparedWithinTheirGroups(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "scoring")
	w.Train.Steps = 1
	w.Train.GRPO.NumGenerations = 1
	w.Train.GRPO.ScaleRewards = "none"
	a := trainAgent(t, w, func(q decode.Request, _ int) string { return fmt.Sprint(100 + q.Seed%900) })
	var advantages []float32
	for _, c := range a.episodes[0].ModelCalls {
		advantages = append(advantages, c.Advantage)
	}
	const trainedTokens = 2 * 3 * 4
	terms := grpoOf(a.Run).Rollout.Terms
	if !slices.Equal(advantages, []float32{-1, 1, 0, 0}) || terms != trainedTokens || a.metric("frac_advantage_zero") != 0 || a.steps[0].Norm == 0 {
		t.Errorf("the advantages are %v, over %d tokens", advantages, terms)
	}
}

func TestOnlyTheScoredCallThatWasCutOffIsMasked(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "scoring_cut")
	w.Train.Steps = 1
	w.Train.GRPO.NumGenerations = 1
	w.Train.GRPO.MaskTruncatedCompletions = true
	w.Train.GRPO.ScaleRewards = "none"
	a := trainAgent(t, w, func(q decode.Request, _ int) string { return fmt.Sprint(100 + q.Seed%900) })
	const trainedTokens = 2 * 2 * 4
	const meanAdvantage = (1 - 4 + 3 - 4) / 2.0
	terms, scored := grpoOf(a.Run).Rollout.Terms, a.steps[0].Groups[0].Completions[0].ScoredCalls
	if terms != trainedTokens || math.Abs(a.steps[0].Loss+meanAdvantage) > 1e-6 || a.metric("episodes/scored_calls/mean") != 4 ||
		len(scored) != 3 || *scored[2].Advantage != 4 {
		t.Errorf("the loss is %g, over %d tokens; %+v", a.steps[0].Loss, terms, scored)
	}
}

func TestDraftInTheReasoningIsNotRewarded(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "first_move")
	w.Train.Steps = 1
	w.Train.GRPO.MaxCompletionLength = 24
	for _, separate := range []bool{false, true} {
		w.Train.GRPO.SeparateReasoning = separate
		a := trainAgent(t, w, func(decode.Request, int) string { return "<think>S?</think>N" })
		agent := a.steps[0].Agent
		if isRight := a.metric("reward") == 1; isRight != separate || agent.ReasoningInContent == separate || agent.SeparateReasoning != separate {
			t.Errorf("separate_reasoning: %t gives the reward %g, and %+v", separate, a.metric("reward"), agent)
		}
	}
}

func TestAdvantagesFunctionGetsEachTokensCall(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "branching")
	w.Train.GRPO.Advantages = "testdata/episodes.py:by_call"
	if loss := trainAgent(t, w, seededWords).steps[0].Loss; math.Abs(loss+1.5) > 1e-6 { // the mean of 0 to 3
		t.Errorf("the loss is %g", loss)
	}
}

func TestToolsReturnImages(t *testing.T) {
	testtier.Long(t)
	w := agentWork(t, "qwen3_5")
	g := &w.Train.GRPO
	g.Tools = []string{"testdata/episodes.py:camera"}
	g.Rewards = []string{"answer"}
	g.MaxEpisodeImages = 1
	w.Train.Steps = 1
	a := trainAgent(t, w, func(q decode.Request, turn int) string {
		return strings.Replace(randomCalls(q, turn), `"f"`, `"camera"`, 1)
	})
	kept := 0
	for _, e := range a.episodes {
		if e.Calls > 0 {
			kept++
		}
		if (e.Limit == episode.ResultLimit) != (e.Calls == 2) {
			t.Errorf("%d calls ended with the limit %q", e.Calls, e.Limit)
		}
	}
	if n := a.grader.Runner().Images.Len(); n != kept || n == 0 || !(a.metric("sampling/sampling_logp_difference/mean") < 1e-5) {
		t.Errorf("the table has %d images, want %d; %v", n, kept, a.steps[0].Metrics)
	}
}

func TestImagesOfEarlierRolloutsAreFreed(t *testing.T) {
	testtier.Full(t)
	w := functionWork(t, "qwen3_5", "screenshots")
	w.Train.Steps = 100
	r := openOn(t, w, cpuDevice(t))
	files := func() []string {
		names, _ := filepath.Glob(filepath.Join(w.Data.CacheDir, "*"))
		return names
	}
	before := files()
	reports := new(seen)
	var heap []uint64 // by rollout
	grpoOf(r).AfterSampling = func(step int, _ []episode.Start, episodes []episode.Episode) {
		if n := r.grader.Runner().Images.Len(); n < 3 || n > 2*len(episodes) {
			t.Errorf("step %d has %d images", step, n)
		}
		reports.steps = nil
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		heap = append(heap, stats.HeapAlloc)
	}
	_, err := r.Train(t.Context(), reports)
	noError(t, err)
	early, late := slices.Min(heap[10:20]), slices.Min(heap[90:])
	t.Logf("the heap has %d bytes after 10 rollouts, and %d after 90", early, late)
	if late > early+512<<10 {
		t.Error("the heap grows")
	}
	if !slices.Equal(files(), before) {
		t.Errorf("the cache has %q", files())
	}
}

func TestLongEpisodesCountOnceInTheBaseline(t *testing.T) {
	testtier.Long(t)
	w := functionWork(t, "qwen3", "uneven")
	w.Train.Steps = 1
	w.Train.GRPO.PromptsPerStep = 1
	w.Train.GRPO.ScaleRewards = "none"
	a := trainAgent(t, w, seededWords)
	for i, got := range grpoOf(a.Run).Rollout.Advantages {
		if want := float64(len(a.episodes[i].ModelCalls)) - a.metric("episodes/mean_calls"); math.Abs(got-want) > 1e-6 || a.metric("reward_std") == 0 {
			t.Errorf("episode %d has the advantage %g, want %g", i, got, want)
		}
	}
}
