package train

import (
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestAdvantagesFunctionThatKeepsBuiltInOnesChangesNothing(t *testing.T) {
	testtier.Long(t)
	w, file := agentWorkWith(t, `
def same(advantages, completion_mask, logprobs, environments, **_):
    assert [[p < 0 for p in row] for row in logprobs] == completion_mask and len(environments) == len(advantages)
    return [[a if sampled else 99 for sampled in mask] for a, mask in zip(advantages, completion_mask)]
`, "return self.total - self.start", "return 1 / ((self.total - self.start + 1) % 3)") // some episodes fail
	w.Train.GRPO.MaxFailedEpisodes = 0.9
	w.Train.GRPO.UpdatesPerRollout = 2
	want := trainAgent(t, w, randomCalls)
	if want.metric("tools/failed_episode_frequency") == 0 {
		t.Error("no episode failed")
	}
	w.Train.GRPO.Advantages = file + "same"
	checkAgentSteps(t, trainAgent(t, w, randomCalls).steps, want.steps)
}

func TestAdvantagesFunctionIgnoresRanks(t *testing.T) {
	testtier.Long(t)
	w, file := agentWorkWith(t, `
def noisy(logprobs, log_metric, **_):
    log_metric("draw", random.random())
    return [[p * random.gauss(0, 0.1) for p in row] for row in logprobs]
`, "return self.total - self.start", "return 1")
	w.Train.GRPO.Advantages = file + "noisy"
	w.Train.GRPO.UpdatesPerRollout = 2
	w.Train.LR = 1e-3               // keeps the second step's ratios near 1
	w.Train.GRPO.PromptsPerStep = 1 // the third rank has no group
	want := trainAgent(t, w, randomCalls)
	if want.metric("frac_reward_zero_std") != 1 || want.metric("frac_advantage_zero") != 0 || want.metric("logged/draw") == 0 {
		t.Errorf("tied groups must train: %v", want.steps[0].Metrics)
	}
	for ranks, strategy := range map[int]fsdp.Strategy{2: fsdp.Pipeline, 3: fsdp.FullShard} {
		got := agentSteps(t, w, ranks, sharded(strategy), randomCalls)
		checkAgentSteps(t, got, want.steps)
		if !slices.EqualFunc(got, want.steps, func(a, b record.StepReport) bool { return math.Abs(a.Norm/b.Norm-1) < 1e-5 }) {
			t.Errorf("%s: got %+v, want %+v", strategy, got, want.steps)
		}
	}
}
