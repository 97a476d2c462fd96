package train

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// withHourPerPass makes each generation pass appear to take an hour, so real time does not matter.
func withHourPerPass(ctx context.Context, r *Run) context.Context {
	return progress.With(ctx, func() {
		for _, t := range []*decode.Timer{&r.samples.timers.base, &r.samples.timers.tuned, &r.samples.timers.prompts} {
			if !t.Last.IsZero() {
				t.Last = t.Last.Add(-time.Hour)
			}
		}
	})
}

func TestSampleTimeLimitFollowsSlowestRank(t *testing.T) {
	const hour = 3600
	w := work(t)
	w.Train.Sample, w.Train.MicroBatch = Sample{HeldOut: 2}, 1
	for _, c := range []struct {
		name                string
		predicted, measured float64 // hours of training
		tokens              []int   // of the short prompt, and of one that takes two passes
		reason              string
	}{
		{"ample time", 1000, 1000, []int{6, 6}, decode.Length},
		{"shortened", 100, 100, []int{4, 3}, finishTimeLimit},
		{"slower than predicted", 100, 1000, []int{4, 3}, finishTimeLimit},
		{"stopped early", 100, 75, []int{3, 2}, finishTimeLimit},
		{"ends in the prefill", 30, 30, []int{1, 0}, finishTimeLimit},
	} {
		errs := onRanks(w, 2, fsdp.Sharding{Strategy: string(fsdp.FullShard)}, func(ctx context.Context, _ func(), r *Run) error {
			if r.Plan.Rank == 1 {
				ctx = withHourPerPass(ctx, r)
			}
			r.samples.heldOut = []heldOutPrompt{
				{ids: []int32{70, 71}, maxTokens: 6},
				{ids: slices.Repeat([]int32{72}, r.Plan.Decoding.Prefill+1), maxTokens: 6},
			}
			var printed strings.Builder
			log := func(format string, args ...any) { fmt.Fprintf(&printed, format, args...) }
			r.LimitSamples(c.predicted * hour)
			if _, err := r.SampleBefore(ctx, log); err != nil {
				return err
			}
			r.LimitSamples(c.measured * hour)
			got, err := r.SampleAfter(ctx, log)
			for i, s := range got {
				if s.Base != s.Tuned || s.Tuned.Tokens != c.tokens[i] || s.Tuned.FinishReason != c.reason { // the weights are the same
					t.Errorf("%s, rank %d: got %+v, want two replies of %d tokens (%s)", c.name, r.Plan.Rank, s, c.tokens[i], c.reason)
				}
			}
			if spent := (r.samples.timers.base.Spent + r.samples.timers.tuned.Spent) / hour; spent > c.measured/10 {
				t.Errorf("%s: the samples took %.1f hours", c.name, spent)
			}
			if strings.Contains(printed.String(), "shortened 2 of 2") != (c.reason == finishTimeLimit) {
				t.Errorf("%s: printed %q", c.name, &printed)
			}
			return err
		})
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSamplePromptsShareTimeLimit(t *testing.T) {
	w := work(t)
	w.Train.Sample = Sample{Prompts: []string{"the", "the", "the"}, Tokens: 4}
	r := open(t, w)
	r.LimitSamples(65 * 3600)
	for i, want := range []int{4, 2, 0} {
		tokens := 0
		err := r.Generate(withHourPerPass(t.Context(), r), "the", func([]byte) { tokens++ })
		if tokens != want || errors.Is(err, ErrSampleShortened) != (i > 0) {
			t.Errorf("prompt %d: got %d tokens and %v, want %d", i, tokens, err, want)
		}
	}
}
