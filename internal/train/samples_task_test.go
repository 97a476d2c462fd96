package train

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/fsdp"
)

func TestSamplesShareTheBatchOfTheTask(t *testing.T) {
	w := sharedPromptWork(t, "")
	w.Train.MicroBatch, w.Train.Sample.Tokens = 1, 6
	w.Train.Task.Batch, w.Train.Task.Limit, w.Train.Task.MaxNewTokens = 4, 3, 2
	err := errors.Join(onRanks(w, 2, sharded(fsdp.FullShard), func(ctx context.Context, _ func(), r *Run) error {
		var printed strings.Builder
		log := func(format string, args ...any) { fmt.Fprintf(&printed, format, args...) }
		var alone, shared, limited generatedText
		var errs [6]error
		alone.Samples, errs[0] = r.SampleAfter(ctx, nil)
		alone.Task, errs[1] = r.task.evaluateAfter(ctx, r.Engine, r.images, nil, orDiscard(nil))
		shared.Task, errs[2] = r.EvaluateTask(ctx, nil)
		shared.Samples, errs[3] = r.SampleAfter(ctx, log)
		if diff := cmp.Diff(alone, shared, cmpopts.EquateApprox(1e-4, 0)); diff != "" || printed.Len() > 0 {
			t.Errorf("in one batch, the samples printed %q, and (-alone +shared):\n%s", &printed, diff)
		}

		// Without any time, the samples end with the task.
		r.samples.timers.tuned.Limit, r.samples.timers.tuned.Spent = 1, 2
		limited.Task, errs[4] = r.EvaluateTask(ctx, nil)
		limited.Samples, errs[5] = r.SampleAfter(ctx, nil)
		if diff := cmp.Diff(alone.Task, limited.Task, cmpopts.EquateApprox(1e-4, 0)); diff != "" {
			t.Errorf("the time limit of the samples changed the task:\n%s", diff)
		}
		if got, whole := limited.Samples[0].Tuned, alone.Samples[0].Tuned; got.FinishReason != finishTimeLimit ||
			got.Tokens == 0 || got.Tokens >= whole.Tokens {
			t.Errorf("got %+v, want a part of %+v", got, whole)
		}
		return errors.Join(errs[:]...)
	})...)
	if err != nil {
		t.Fatal(err)
	}
}
