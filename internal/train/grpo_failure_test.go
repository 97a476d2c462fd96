package train

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// Rank 1's reward returns only after rank 0 has completed several collectives and ticked its watchdog.
func TestGRPORanksPollDuringSlowReward(t *testing.T) {
	polled, polls := make(chan struct{}), 0
	noError(t, errors.Join(onRanks(grpoWork(t), 2, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
		if r.Plan.Rank == 1 {
			return episode.Await(ctx, r.Engine, func(context.Context) error { <-polled; return nil })
		}
		ctx = progress.With(ctx, func() {
			if polls++; polls == 3 {
				close(polled)
			}
		})
		return episode.Await(ctx, r.Engine, func(context.Context) error { return nil })
	})...))
}

func TestGRPORewardFailureEndsAllRanks(t *testing.T) {
	cause, errs := errors.New("division by zero"), make([]error, 3)
	noError(t, errors.Join(onRanks(grpoWork(t), len(errs), sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
		errs[r.Plan.Rank] = AsRewardError(episode.Await(ctx, r.Engine, func(ctx context.Context) error {
			if r.Plan.Rank == 0 { // still running when the others fail
				<-ctx.Done()
				return ctx.Err()
			}
			return cause
		}), 5)
		_, err := r.Evaluate(ctx, 1) // the ranks are still in lockstep
		return err
	})...))
	reporters := 0
	for rank, err := range errs {
		if e, ok := errors.AsType[*RewardError](err); !ok || e.Step != 5 || e.Elsewhere == errors.Is(err, cause) {
			t.Errorf("rank %d: got %#v", rank, err)
		} else if !e.Elsewhere {
			reporters++
		}
	}
	if reporters != 1 {
		t.Errorf("%d ranks report the cause, want 1", reporters)
	}
}

func TestGRPOStopAbandonsStep(t *testing.T) {
	w := grpoWork(t)
	for _, phase := range []string{"generation", "scoring"} {
		noError(t, errors.Join(onRanks(w, 2, sharded(fsdp.NoShard), func(ctx context.Context, cancel func(), r *Run) error {
			var completed []float32
			cancelIn := func(name string, step int) {
				if name == phase && step == 1 && r.Plan.Rank == 1 {
					cancel()
				}
			}
			grpoOf(r).AfterSampling = func(step int, _ []episode.Start, _ []episode.Episode) { cancelIn("scoring", step) }
			sum, err := r.Train(ctx, &seen{stop: func(step int) { completed = weights(t, r.Engine); cancelIn("generation", step) }})
			if !sum.Interrupted || sum.Steps != 1 || !slices.Equal(completed, weights(t, r.Engine)) {
				t.Errorf("%s: rank %d did not stop with the weights of step 1: %+v", phase, r.Plan.Rank, sum)
			}
			return err
		})...))
	}
}

func TestGRPONotFinite(t *testing.T) {
	testtier.Long(t)
	w := grpoWork(t)
	for phase, want := range map[string]string{
		"sampling":   "step 2: sampling completions: the model's output is not finite",
		"training":   "step 2: the gradient is not finite: micro-batch 1: ",
		"evaluation": "step 3: the model's output is not finite",
	} {
		errs := make([]error, 2)
		noError(t, errors.Join(onRanks(w, len(errs), sharded(fsdp.NoShard), func(ctx context.Context, _ func(), r *Run) error {
			spoilIf := func(now bool) {
				if now && r.Plan.Rank == 1 {
					spoil(t, r.Engine, model.EmbedName, 0) // the head is tied to it
				}
			}
			grpoOf(r).AfterSampling = func(step int, _ []episode.Start, _ []episode.Episode) { spoilIf(phase == "training" && step == 1) }
			_, errs[r.Plan.Rank] = r.Train(ctx, &seen{stop: func(step int) {
				spoilIf(phase == "sampling" && step == 1 || phase == "evaluation" && step == 3)
			}})
			return nil
		})...))
		if slices.Contains(errs, nil) || !strings.Contains(errors.Join(errs...).Error(), want) {
			t.Errorf("%s: got %v, want %q", phase, errs, want)
		}
	}
}
