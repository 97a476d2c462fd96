package train

import (
	"context"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const failedEpisodes = "tools/failed_episode_frequency"

// The trial makes the first five resets. In the rollout, both attempts of episode 1 fail, and so does get_reward
// after three calls.
func TestFailedEpisodesAreLeftOutOfMeanAndLoss(t *testing.T) {
	testtier.Long(t)
	w := agentWork(t, "qwen3", "RESET", `1 / (next(self.resets) not in (6, 7)) and None`,
		"return self.total - self.start", "return 100 + self.calls + 0 / (self.calls < 3)",
		"self.total = self.start =", "self.calls = 0; self.total = self.start =", "BODY", "self.calls += 1")
	w.Train.Steps, w.Train.GRPO.MaxFailedEpisodes = 1, 0.9
	w.Train.GRPO.NumGenerations, w.Train.GRPO.PromptsPerStep = 4, 3
	a := trainAgent(t, w, randomCalls)
	rollout := grpoOf(a.Run).Rollout
	var failed, tokens int
	var rewards, advantages float64
	for i, e := range a.episodes {
		if (e.Failure != nil) != (i == 1 || e.Calls == 3) || e.Failure != nil && rollout.Advantages[i] != 0 {
			t.Errorf("episode %d with %d calls has the failure %v and the advantage %g", i, e.Calls, e.Failure, rollout.Advantages[i])
		}
		if e.Failure != nil {
			failed++
			continue
		}
		tokens += e.SampledTokens()
		rewards += float64(100 + e.Calls)
		advantages += rollout.Advantages[i]
	}
	n := float64(len(a.episodes))
	if failed < 2 || rollout.Terms != tokens || math.Abs(advantages) > 1e-9 || a.steps[0].Norm == 0 {
		t.Errorf("%d episodes failed; the loss has %d terms for %d tokens, and the advantages sum to %g", failed, rollout.Terms, tokens, advantages)
	}
	if a.metric(failedEpisodes) != float64(failed)/n || math.Abs(a.metric("reward")-rewards/(n-float64(failed))) > 1e-9 ||
		a.metric("completions/clipped_ratio") != 0 {
		t.Errorf("%d episodes failed, but the metrics are %v", failed, a.steps[0].Metrics)
	}
}

// All episodes of rank 1 fail, which is half of the rollout.
func TestMaxFailedEpisodesCountsAllRanks(t *testing.T) {
	testtier.Long(t)
	for _, share := range []float64{0.49, 0.5} {
		w := agentWork(t, "qwen3", "BODY", "self.total = None")
		w.Train.Steps, w.Train.GRPO.MaxFailedEpisodes = 1, share
		errs := make([]error, 2)
		noError(t, errors.Join(onRanks(w, len(errs), sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
			scriptTurns(r, func(_ decode.Request, turn int) string { return []string{callF, "ok"}[max(turn, 1-r.Plan.Rank)] })
			_, errs[r.Plan.Rank] = r.Train(ctx, &seen{})
			_, err := r.Engine.Total(0) // the ranks are still in lockstep
			return err
		})...))
		want := `^\[<nil> <nil>\]$`
		if share < 0.5 {
			want = `on another rank .*4 of 8 episodes failed, more than the share of 0.49 .*TypeError`
		}
		if !regexp.MustCompile(want).MatchString(fmt.Sprint(errs)) {
			t.Errorf("with a share of %g, got %v", share, errs)
		}
	}
}

func TestRolloutOfOnlyFailedEpisodesMakesNoUpdate(t *testing.T) {
	testtier.Long(t)
	w := agentWork(t, "qwen3", "RESET", `1 / (next(self.resets) < 5) and None`)
	w.Train.GRPO.MaxFailedEpisodes, w.Train.GRPO.UpdatesPerRollout = 1, 2
	if a := trainAgent(t, w, randomCalls); a.metric(failedEpisodes) != 1 || a.steps[1].Norm != 0 || a.steps[1].Loss != 0 {
		t.Errorf("got %+v", a.steps)
	}
}

func TestDoneAttributeEndsEpisodeWithoutAnotherTurn(t *testing.T) {
	testtier.Long(t)
	w := agentWork(t, "qwen3", "self.total = self.start =", "self.over = self.calls = 0; self.total = self.start =",
		"BODY", "self.calls += 1; self.over = self.calls == 2")
	w.Train.Steps, w.Train.GRPO.DoneAttribute = 1, "over"
	a := trainAgent(t, w, func(decode.Request, int) string { return callF })
	for _, e := range a.episodes {
		ended := e.Done && e.Stopped() && e.Limit == "" && strings.HasSuffix(a.transcript(e), "]"+callF+"<|im_end|>")
		if !ended || e.Calls != 2 || strings.Count(e.Chat.Completion(), `"role":"tool"`) != 2 {
			t.Errorf("got %q with the messages %s", a.transcript(e), e.Chat.Completion())
		}
	}
}

func TestWarningOfDifferentPromptsInGroup(t *testing.T) {
	testtier.Long(t)
	for reset, want := range map[string]int{`f" {self.start}"`: 0, `f" {next(self.resets)}"`: 1, `f" {max(next(self.resets), 5)}"`: 1} {
		w, dev := agentWork(t, "qwen3", "RESET", reset), cpuDevice(t)
		r, err := Check(t.Context(), w, RankEnv{}, dev.Info(), nil)
		noError(t, err)
		var log strings.Builder
		noError(t, r.OpenRewards(t.Context(), func(format string, args ...any) { fmt.Fprintf(&log, format, args...) }))
		noError(t, r.Start(RankEnv{}, dev))
		scriptTurns(r, func(decode.Request, int) string { return "ok" })
		_, err = r.Train(t.Context(), &seen{})
		noError(t, errors.Join(err, r.Close()))
		if strings.Count(log.String(), "different prompts") != want {
			t.Errorf("%s: got the warnings %q", reset, &log)
		}
	}
}
