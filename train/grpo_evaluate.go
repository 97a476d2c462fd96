package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// heldOutPrompts returns the first n held-out prompts of d, or all if n is 0. A stored dataset has none.
func heldOutPrompts(d *data.Data, n int) []*data.Prompt {
	if d.Prompts == nil {
		return nil
	}
	all := d.Prompts.HeldOut
	return all[:min(cmp.Or(n, len(all)), len(all))]
}

// observations are prompts.
func (t *grpoTrainer) observations() []float64 {
	return slices.Repeat([]float64{1}, len(heldOutPrompts(t.data, t.evalPrompts)))
}

// evaluate scores one greedy reply to each prompt. A loss is a negated reward.
func (t *grpoTrainer) evaluate(ctx context.Context, step, n int, losses []float64) (Evaluation, error) {
	prompts := heldOutPrompts(t.data, n)
	if len(prompts) == 0 {
		return Evaluation{}, nil
	}
	replies, err := t.greedy(ctx, prompts)
	if err != nil {
		return Evaluation{}, err
	}
	s, err := t.grader.score(ctx, t.engine, step, prompts, 1, replies)
	if errors.Is(err, decode.ErrNotFinite) { // Summary.Finite needs targets
		return Evaluation{Loss: math.NaN(), BitsPerByte: math.NaN(), Targets: int64(len(prompts)), Prompts: len(prompts), Metrics: &record.Metrics{}}, nil
	} else if err != nil {
		return Evaluation{}, fmt.Errorf("evaluation at step %d: %w", step, err)
	}
	mean, _ := rollout.MeanStd(s.rewards[:len(losses)])
	for _, i := range ownIndexes(t.engine.Plan, len(losses), 1) {
		if losses[i] = -s.rewards[i]; math.IsNaN(losses[i]) {
			losses[i] = -mean // which leaves the mean unchanged
		}
	}
	m := finiteMetrics(s.metrics(t.grader.rewards.Names()))
	ev := Evaluation{Loss: -(*m)["reward"], Targets: int64(total(s.lengths)), Prompts: len(prompts), Metrics: m}
	if len(prompts) < len(t.data.Prompts.HeldOut) {
		ev.BitsPerByte = math.NaN()
	}
	return ev, nil
}
