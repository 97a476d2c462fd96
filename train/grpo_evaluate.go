package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/training/reward"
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
		return ev, nil
	}
	ev.Replies, err = t.summarizeReplies(prompts, replies, s)
	return ev, err
}

// maxSampleRewards limits the size of record.HeldOutReplies.SampleRewards.
const maxSampleRewards = 32

// summarizeReplies describes an evaluation of which this rank generated replies. It is collective.
func (t *grpoTrainer) summarizeReplies(prompts []*data.Prompt, replies []decode.Reply, s scores) (*record.HeldOutReplies, error) {
	var scored []int
	for i, value := range s.rewards {
		if finite(value) {
			scored = append(scored, i)
		}
	}
	sample := scored[:min(len(scored), maxSampleRewards)]
	hashes := make([]float64, len(sample)+1) // the last is the sum of all; 32-bit terms keep it exact
	for k, i := range ownIndexes(t.engine.Plan, len(prompts), 1) {
		hash := float64(crc32.ChecksumIEEE(fmt.Append(nil, i, replies[k].IDs)))
		if j := slices.Index(sample, i); j >= 0 {
			hashes[j] = hash
		}
		hashes[len(sample)] += hash
	}
	if err := t.engine.Sum(hashes); err != nil {
		return nil, fmt.Errorf("exchanging the hashes of replies: %w", err)
	}
	summary := &record.HeldOutReplies{
		Scored: len(scored), ScoredByFunction: map[string]int{}, Digest: fmt.Sprintf("%x", uint64(hashes[len(sample)])), SampleRewards: map[string]float64{},
	}
	for j, i := range sample {
		summary.SampleRewards[fmt.Sprintf("%08x", uint64(hashes[j]))] = s.rewards[i]
	}
	for f, name := range t.grader.rewards.Names() {
		summary.ScoredByFunction[name] = len(slices.DeleteFunc(slices.Clone(s.byFunction[f]), math.IsNaN))
	}
	if t.grader.scorer != nil && t.grader.uses(reward.Answer) {
		summary.ConstantAnswer = t.grader.scorer.BestConstant(prompts)
	}
	return summary, nil
}
