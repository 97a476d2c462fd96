package train

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/training/optstep"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// rolloutScorer decides what a step learns from its sampled completions.
type rolloutScorer interface {
	// weigh returns a weight for each token of this rank's replies, and the number of tokens on all
	// ranks. It is collective.
	weigh(ctx context.Context, step int, prompts []*data.Prompt, replies []decode.Reply) (weights [][]float32, tokens int, err error)
	// report returns the loss, the metrics and StepReport.RewardInputs of the last call of weigh.
	report() (loss float64, m record.Metrics, inputs map[string]string)
}

// rolloutSource is the batchSource of an objective that generates: it samples completions with the current
// weights, and has them scored. With one update per batch, the gradient is that of cross-entropy with the
// scorer's weight on each token. The loss terms are all completion tokens, also those without a weight.
type rolloutSource struct {
	policy *policy
	scorer rolloutScorer
	trace  *trace
	tokens int64 // of all completed steps

	// The step, over all ranks.
	prompts   []*data.Prompt
	generated int // tokens

	// This rank's part of it.
	batches             []rollout.MicroBatch
	current             rollout.MicroBatch
	sums                [numRolloutSums]float64
	generating, scoring time.Duration
}

// The indices of rolloutSource.sums.
const (
	entropySum = iota
	logProbGapSum
	trainedTargets
	trainedPromptTokens
	numRolloutSums
)

func newRolloutSource(j *Job, p *policy, scorer rolloutScorer) *rolloutSource {
	s := &rolloutSource{policy: p, scorer: scorer, trace: j.trace}
	if from := j.run.Resume; from != nil {
		s.tokens = from.Summary.Tokens
	}
	j.Engine.SetRowWeights(func(_, weights []float32) { copy(weights, s.current.Weights) })
	return s
}

func (s *rolloutSource) prepare(ctx context.Context, step int) (stepSize, error) {
	p, began := s.policy, time.Now()
	s.trace.phase("generate")
	s.prompts = p.data.Prompts.Step(step, p.PromptsPerStep)
	replies, err := p.sample(ctx, step, s.prompts)
	var weights [][]float32
	if s.generating = time.Since(began); err == nil {
		s.trace.phase("reward")
		weights, s.generated, err = s.scorer.weigh(ctx, step, s.prompts, replies)
	}
	if s.scoring = time.Since(began) - s.generating; err == nil {
		err = s.pack(replies, weights)
	}
	if errors.Is(err, decode.ErrNotFinite) {
		return stepSize{}, &NotFinite{Step: step + 1, Where: err, Elsewhere: p.engine.Plan.Rank > 0}
	} else if err != nil {
		return stepSize{}, fmt.Errorf("step %d: %w", step+1, err)
	}
	return stepSize{len(s.batches), s.generated}, nil
}

// pack builds this rank's micro-batches, and pads them to the largest number on any rank. If no
// token has a weight, one empty micro-batch gives AdamW a zero gradient, as in TRL. It is collective.
func (s *rolloutSource) pack(replies []decode.Reply, weights [][]float32) (err error) {
	clear(s.sums[:])
	p, groupSize := s.policy.engine.Plan, s.policy.NumGenerations
	groups := make([]rollout.Group, len(replies)/groupSize)
	for k, i := range ownIndexes(p, len(s.prompts), groupSize) {
		g, reply := &groups[k/groupSize], replies[k]
		g.Prompt = s.prompts[i/groupSize].PromptIDs
		g.Completions = append(g.Completions, rollout.Completion{IDs: reply.IDs, LogProbs: reply.LogProbs, Weights: weights[k]})
		s.sums[entropySum] += optstep.Total(reply.Entropies)
	}
	for _, g := range groups {
		if slices.ContainsFunc(g.Completions, rollout.Completion.Trained) {
			s.sums[trainedPromptTokens] += float64(len(g.Prompt) - 1)
		}
	}
	shape := rollout.Shape{Seqs: p.Seqs, SeqLen: p.SeqLen}
	if s.batches, err = shape.Pack(groups); err != nil {
		return err
	}
	counts := make([]float64, p.Mesh.Size())
	counts[p.Rank] = float64(max(len(s.batches), 1))
	err = s.policy.engine.Sum(counts)
	for len(s.batches) < int(slices.Max(counts)) {
		s.batches = append(s.batches, shape.Empty())
	}
	return err
}

func (s *rolloutSource) microBatch(m int) fsdp.Batch {
	s.current = s.batches[m]
	return s.current.Batch
}

// Add returns the unweighted cross-entropy, which serves only to detect a NaN. The scorer reports the loss.
func (s *rolloutSource) Add(losses []float32) float64 {
	gap, rows := s.current.LogProbGap(losses)
	s.sums[logProbGapSum] += gap
	s.sums[trainedTargets] += float64(rows)
	return optstep.Total(losses)
}

func (s *rolloutSource) Sums() []float64 { return s.sums[:] }

func (s *rolloutSource) describe(r StepReport) StepReport {
	groupSize := s.policy.NumGenerations
	r.Tokens, r.Targets, r.Examples = promptTokenCount(s.prompts)*int64(groupSize)+int64(s.generated), s.generated, len(s.prompts)*groupSize
	r.FLOPs = s.policy.engine.Plan.ModelFLOPs(s.sums[trainedPromptTokens]+s.sums[trainedTargets], s.sums[trainedTargets])
	s.tokens += r.Tokens

	loss, m, inputs := s.scorer.report()
	m["entropy"], m[logProbGapMetric] = s.sums[entropySum]/float64(s.generated), s.sums[logProbGapSum]/s.sums[trainedTargets]
	m["num_tokens"] = float64(s.tokens)
	m["step_time"], m["generation_time"], m["reward_time"] = r.Seconds, s.generating.Seconds(), s.scoring.Seconds()
	r.Loss, r.Metrics, r.RewardInputs = loss, finiteMetrics(m), &inputs
	return r
}
