package train

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/grpo"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// callsOnFirstGroup returns a script in which only the first group of step 0 calls the tool, once.
func callsOnFirstGroup(r *Run) func(decode.Request, int) string {
	first := r.Data.Prompts.Step(0, 1)[0].UserText
	return func(q decode.Request, turn int) string {
		if turn == 0 && strings.Contains(decode.Text(r.Data.Tokenizer, q.Prompt), first) {
			return callF
		}
		return "ok"
	}
}

// Rank 0's tool returns only after rank 1 has gone through many more collectives than it has passes.
func TestEpisodeRanksPollDuringSlowTool(t *testing.T) {
	testtier.Long(t)
	polled := filepath.Join(t.TempDir(), "polled")
	w := agentWork(t, "qwen3", "BODY", fmt.Sprintf("while not os.path.exists(%q): time.sleep(0.01)", polled))
	w.Train.Steps = 1
	noError(t, errors.Join(onRanks(w, 2, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
		polls, saw := 0, seen{}
		ctx = progress.With(ctx, func() {
			if r.Plan.Rank == 1 {
				if polls++; polls == 100 {
					noError(t, os.WriteFile(polled, nil, 0o666))
				}
			}
		})
		scriptTurns(r, callsOnFirstGroup(r))
		_, err := r.Train(ctx, &saw)
		if m := saw.steps[0].Metrics; m["tools/call_frequency"] != 0.5 || m["tools/failure_frequency"] != 0 {
			t.Errorf("got %v", m)
		}
		return err
	})...))
}

func TestEpisodeTimeoutIsAResult(t *testing.T) {
	testtier.Long(t)
	w := agentWork(t, "qwen3", "BODY", "while True: pass")
	w.Train.Steps = 1
	w.Train.GRPO.PromptsPerStep = 1
	w.Train.GRPO.NumGenerations = 2
	w.Train.GRPO.ToolTimeout = 20 * time.Millisecond
	a := trainAgent(t, w, func(_ decode.Request, turn int) string { return []string{callF, "ok"}[turn] })
	got := a.transcript(a.episodes[0])
	if !strings.Contains(got, "error") || !strings.HasSuffix(got, "]ok<|im_end|>") || a.metric("tools/failure_frequency") != 1 {
		t.Errorf("got %q", got)
	}
}

func TestEpisodeFailureEndsAllRanks(t *testing.T) {
	for name, c := range map[string]struct{ replace, with, want string }{
		"a failed reset":          {"RESET", `1 / (next(self.resets) < 5)  and None`, `rows.jsonl:\d.*ZeroDivisionError|ZeroDivisionError.*rows.jsonl:\d`},
		"a long prompt":           {"RESET", `"x" * 50 * (next(self.resets) >= 5)`, `rows.jsonl:\d: .* raise data.sequence_length to at least 2\d\d`},
		"a crash":                 {"BODY", "os._exit(3)", `code 3 in the tool f`},
		"an uninterruptible call": {"BODY", "signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals()); time.sleep(600)", `\bf\b.*interrupt`},
	} {
		t.Run(name, func(t *testing.T) {
			w, errs := agentWork(t, "qwen3", c.replace, c.with), make([]error, 2)
			if name == "an uninterruptible call" {
				testtier.Long(t)
				w.Train.GRPO.ToolTimeout = 20 * time.Millisecond
			}
			noError(t, errors.Join(onRanks(w, len(errs), sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
				scriptTurns(r, callsOnFirstGroup(r))
				_, errs[r.Plan.Rank] = r.Train(ctx, &seen{})
				_, err := r.Engine.Total(0) // the ranks are still in lockstep
				return err
			})...))
			own, isOwn := errors.AsType[*RewardError](errs[0])
			other, isOther := errors.AsType[*RewardError](errs[1])
			if !isOwn || !isOther || own.Step != 0 || !other.Elsewhere || !regexp.MustCompile(c.want).MatchString(own.Error()) {
				t.Errorf("got %q, want %q on rank 0", errs, c.want)
			}
		})
	}
}

func TestRunStopsWithoutWorkingTool(t *testing.T) {
	testtier.Full(t)
	for body, want := range map[string]string{
		"1 / 0":                "all 1024 tool calls so far failed",
		`return "x " * 10_000`: "all 1024 episodes with tool calls so far ended because their results did not fit",
	} {
		w := agentWork(t, "qwen3", "BODY", body)
		w.Train.GRPO.PromptsPerStep = 8
		w.Train.GRPO.NumGenerations = 128
		err := onRanks(w, 1, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
			scriptTurns(r, func(_ decode.Request, turn int) string { return []string{callF, "ok"}[turn] })
			_, err := r.Train(ctx, &seen{})
			return err
		})[0]
		if failure, ok := errors.AsType[*RewardError](err); !ok || !strings.HasPrefix(failure.Error(), want) {
			t.Errorf("%s: got %v", body, err)
		}
	}
}

func TestZeroWeightsBesideEnvironment(t *testing.T) {
	w := agentWork(t, "qwen3")
	w.Train.GRPO.Rewards = []string{"json"}
	w.Train.GRPO.RewardWeights = []float64{0}
	noError(t, errors.Join(w.Train.Check()...))
}

// A resumed run has no instances to score the rollout with, and another adapter than the KL term's reference.
// On an int8 base, it also lacks the weights that gave the old log-probabilities.
func TestEpisodeRolloutResumesBitIdentically(t *testing.T) {
	testtier.Long(t)
	for _, base := range []string{"full", "int8"} {
		t.Run(base, func(t *testing.T) { testEpisodeRolloutResume(t, base) })
	}
}

func testEpisodeRolloutResume(t *testing.T, base string) {
	w := agentWork(t, "qwen3_5", "RESET", `f" number {next(self.resets)}"`)
	w.Train.Steps = 3
	w.Train.GRPO.UpdatesPerRollout = 3
	w.Train.GRPO.Beta = 0.5
	w.Train.LoRA = LoRA{Rank: 4, Base: base}
	whole, states := openOn(t, w, cpuDevice(t)), map[fsdp.State]map[string][]float32{}
	scriptTurns(whole, randomCalls)
	var want, got seen
	resume := &Resume{Read: func(s fsdp.State, param string, first int, dst []float32) error {
		copy(dst, states[s][param][first:])
		return nil
	}}
	whole.AfterStep = func(sum Summary) error {
		if sum.Steps > 1 {
			return nil
		}
		for _, s := range whole.Plan.States() {
			states[s] = readStates(t, whole, s, 1)
		}
		description, tensors := whole.Rollout(sum.Steps)
		resume.Summary, resume.Rollout = sum, description
		resume.ReadRollout = func(name string, dst []float32) error { copy(dst, tensors[name]); return nil }
		return nil
	}
	_, err := whole.Train(t.Context(), &want)
	noError(t, err)

	dev := cpuDevice(t)
	r, err := Check(t.Context(), w, RankEnv{}, dev.Info(), nil)
	noError(t, err)
	defer r.Close()
	r.Resume = resume
	noError(t, r.Start(RankEnv{}, dev))
	_, err = r.Train(t.Context(), &got)
	noError(t, err)
	same := func(a, b record.StepReport) bool {
		return a.Loss == b.Loss && a.Norm == b.Norm && a.Metrics["kl"] == b.Metrics["kl"] && a.Metrics["kl"] > 0 && a.Tokens == b.Tokens
	}
	if !slices.EqualFunc(got.steps, want.steps[1:], same) ||
		!reflect.DeepEqual(readStates(t, r, fsdp.MasterWeights, 1), readStates(t, whole, fsdp.MasterWeights, 1)) {
		t.Errorf("resumed with %+v, want %+v", got.steps, want.steps[1:])
	}
}

func TestGRPOSettingsOfToolsAndKL(t *testing.T) {
	for want, change := range map[string]func(*Settings){
		"train.grpo.tools: ":                              func(s *Settings) { s.GRPO.Tools = []string{"search"} },
		"train.grpo.max_prompt_length: has no effect":     func(s *Settings) { s.GRPO.MaxPromptLength = 9 },
		"train.task: cannot be combined with tools":       func(s *Settings) { s.GRPO.Tools, s.Task.HeldOut = []string{"a.py:f"}, true },
		"train.grpo.environment_factory: has no effect, ": func(s *Settings) { s.Objective, s.GRPO = "sft", grpo.Settings{EnvironmentFactory: "a.py:A"} },
	} {
		s := Settings{Objective: objectiveGRPO, GRPO: grpo.Settings{Rewards: []string{"json"}}}
		change(&s)
		if errs := s.checkGRPO(s.UsesRewards()); len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), want) {
			t.Errorf("got %q, want %q", errs, want)
		}
	}
}

// expiringContext ends with DeadlineExceeded when its parent is canceled.
type expiringContext struct{ context.Context }

func (c expiringContext) Value(any) any { return nil } // or children would copy the parent's error

func (c expiringContext) Err() error {
	if c.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

func TestEpisodeDeadlineOnOneRankKeepsLockstep(t *testing.T) {
	testtier.Long(t)
	noError(t, errors.Join(onRanks(agentWork(t, "qwen3"), 2, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
		ctx, expire := context.WithCancel(ctx)
		defer expire()
		scriptTurns(r, func(decode.Request, int) string {
			if r.Plan.Rank == 0 {
				expire()
			}
			return callF
		})
		if summary, err := r.Train(expiringContext{ctx}, &seen{}); err != nil || summary.Steps != 0 {
			t.Errorf("rank %d: got %v after %d steps, want a stop before the first", r.Plan.Rank, err, summary.Steps)
		}
		sum, err := r.Engine.Total(1)
		if sum != 2 {
			t.Errorf("rank %d: the next collective gave %g, want 2", r.Plan.Rank, sum)
		}
		return err
	})...))
}

func TestTrialFindsLongResetAndNamesOnlyTheKeysToRaise(t *testing.T) {
	testtier.Long(t)
	w := agentWork(t, "qwen3", "RESET", `row["task"]`)
	rows := strings.Repeat(`{"task":"a"}`+"\n", 20) + `{"task":"` +
		strings.Repeat("a", 50) + `"}` + "\n" + strings.Repeat(`{"task":"a"}`+"\n", 20)
	noError(t, os.WriteFile(w.Data.Path[0], []byte(rows), 0o666))
	for _, c := range []struct {
		prompt, sequence int
		want             string
	}{
		{30, 400, `raise train.grpo.max_prompt_length to at least \d\d$`},
		{30, 240, `raise train.grpo.max_prompt_length to at least \d\d, and data.sequence_length to at least 2\d\d$`},
		{100, 240, `raise data.sequence_length to at least 2\d\d$`},
	} {
		w.Train.GRPO.MaxPromptLength, w.Data.SequenceLength = c.prompt, c.sequence
		r, err := Check(t.Context(), w, RankEnv{}, cpuDevice(t).Info(), nil)
		noError(t, err)
		if err := r.OpenRewards(t.Context(), nil); !regexp.MustCompile(`rows.jsonl:21: .*; ` + c.want).MatchString(fmt.Sprint(err)) {
			t.Errorf("got %v, want %s", err, c.want)
		}
		noError(t, r.Close())
	}
}
