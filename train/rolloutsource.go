package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/training/optstep"
	"github.com/gofsdp/gofsdp/record"
	"github.com/gofsdp/gofsdp/train/internal/decode"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// rolloutScorer decides what the steps of a rollout learn from its completions.
type rolloutScorer interface {
	// weigh returns a weight for each token of this rank's replies, and the number by which each step
	// divides its loss. It is collective.
	weigh(ctx context.Context, r *sampledRollout) (weights [][]float32, terms int, err error)
	// report describes a step of the rollout that weigh received last.
	report(r *sampledRollout, step int) scoredStep
}

// scoredStep describes the completions of one step, over all ranks.
type scoredStep struct {
	generated                   int     // tokens
	lossCompletions, lossTokens int     // without the masked completions
	loss                        float64 // if all probability ratios are 1
	metrics                     record.Metrics
	inputs                      map[string]string        // for StepReport.RewardInputs
	groups                      []record.CompletionGroup // for StepReport.Groups
}

// rolloutSource is the batchSource of an objective that generates. The first step of a rollout samples the
// completions of all its steps, and has them scored. That step's gradient is the one of cross-entropy with the
// scorer's weight on each token. The later steps multiply each weight by a clipped probability ratio.
type rolloutSource struct {
	run    *Run // which holds the rollout
	policy *policy
	scorer rolloutScorer
	clip   rollout.Clip
	trace  *trace
	steps  int   // of the run
	tokens int64 // of all completed steps

	// From scorer.weigh.
	scored  *sampledRollout
	weights [][]float32
	terms   int

	// This rank's part of the step.
	step                int
	batches             []rollout.MicroBatch
	current             rollout.MicroBatch
	sums                []float64
	clipped             clipSums // the end of sums; empty with one update per rollout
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
	low := cmp.Or(p.Epsilon, defaultEpsilon)
	s := &rolloutSource{
		run: j.run, policy: p, scorer: scorer, clip: rollout.Clip{Low: low, High: cmp.Or(p.EpsilonHigh, low)},
		trace: j.trace, steps: j.size.steps, sums: make([]float64, numRolloutSums),
	}
	if p.updates() > 1 {
		s.sums = make([]float64, numRolloutSums+clipSumsLen(j.Engine.Plan.Mesh.Size()))
		s.clipped = s.sums[numRolloutSums:]
	}
	if from := j.run.Resume; from != nil {
		s.tokens = from.Summary.Tokens
	}
	j.Engine.SetRowWeights(s.weighRows)
	return s
}

// onPolicy reports whether the step's completions were sampled with the current weights.
func (s *rolloutSource) onPolicy() bool { return s.step == s.scored.first }

func (s *rolloutSource) weighRows(losses, weights []float32) {
	if s.onPolicy() {
		copy(weights, s.current.Weights)
	} else {
		s.clip.Weigh(s.current, losses, weights)
	}
}

func (s *rolloutSource) prepare(ctx context.Context, step int) (stepSize, error) {
	s.step, s.generating, s.scoring = step, 0, 0
	err := s.generate(ctx)
	if err == nil {
		err = s.score(ctx)
	}
	if err == nil {
		err = s.pack()
	}
	if errors.Is(err, decode.ErrNotFinite) {
		return stepSize{}, &NotFinite{Step: step + 1, Where: err, Elsewhere: s.policy.engine.Plan.Rank > 0}
	} else if err != nil {
		return stepSize{}, fmt.Errorf("step %d: %w", step+1, err)
	}
	return stepSize{len(s.batches), s.terms}, nil
}

// generate samples a rollout unless the run has one for the step. Rollouts end at multiples of
// updates_per_rollout, and with the run.
func (s *rolloutSource) generate(ctx context.Context) (err error) {
	if s.run.rollout.covers(s.step) {
		return nil
	}
	began, n := time.Now(), s.policy.updates()
	s.trace.phase("generate")
	s.run.rollout, err = s.policy.sample(ctx, s.step, min((s.step/n+1)*n, s.steps))
	s.generating = time.Since(began)
	return err
}

// score scores a rollout that is new, or was restored from a checkpoint.
func (s *rolloutSource) score(ctx context.Context) (err error) {
	if s.scored == s.run.rollout {
		return nil
	}
	began := time.Now()
	s.trace.phase("reward")
	s.scored = s.run.rollout
	s.weights, s.terms, err = s.scorer.weigh(ctx, s.scored)
	s.scoring = time.Since(began)
	return err
}

// stepGroups returns this rank's groups of the step, and adds their entropies to the sums.
func (s *rolloutSource) stepGroups() (groups []rollout.Group) {
	r, groupSize := s.scored, s.policy.NumGenerations
	from, to := r.groupsOf(s.step)
	for n, prompt := range ownIndexes(s.policy.engine.Plan, len(r.prompts), 1) {
		if prompt < from || prompt >= to {
			continue
		}
		g := rollout.Group{Prompt: r.prompts[prompt].PromptIDs}
		for k := n * groupSize; k < (n+1)*groupSize; k++ {
			reply := r.replies[k]
			g.Completions = append(g.Completions, rollout.Completion{IDs: reply.IDs, LogProbs: reply.LogProbs, Weights: s.weights[k]})
			if !s.policy.masks(reply.Finish == decode.Stop) {
				s.sums[entropySum] += optstep.Total(reply.Entropies)
			}
		}
		groups = append(groups, g)
	}
	return groups
}

// pack builds this rank's micro-batches, and pads them to the largest number on any rank. If no
// token has a weight, one empty micro-batch gives AdamW a zero gradient, as in TRL. It is collective.
func (s *rolloutSource) pack() (err error) {
	clear(s.sums)
	p, groups := s.policy.engine.Plan, s.stepGroups()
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

// Add returns the unweighted cross-entropy, which serves only to detect a NaN. describe reports the loss.
func (s *rolloutSource) Add(losses []float32) float64 {
	gap, rows := s.current.LogProbGap(losses)
	s.sums[logProbGapSum] += gap
	s.sums[trainedTargets] += float64(rows)
	if !s.onPolicy() {
		s.clipped.add(s.clip, s.current, losses, s.policy.engine.Plan.Rank)
	}
	return optstep.Total(losses)
}

func (s *rolloutSource) Sums() []float64 { return s.sums }

func (s *rolloutSource) describe(r StepReport) StepReport {
	from, to := s.scored.groupsOf(s.step)
	step, prompts, groupSize := s.scorer.report(s.scored, s.step), s.scored.prompts[from:to], s.policy.NumGenerations
	r.Tokens, r.Targets, r.Examples = promptTokenCount(prompts)*int64(groupSize)+int64(step.generated), step.generated, len(prompts)*groupSize
	r.FLOPs = s.policy.engine.Plan.ModelFLOPs(s.sums[trainedPromptTokens]+s.sums[trainedTargets], s.sums[trainedTargets])
	s.tokens += r.Tokens

	m := step.metrics
	m["entropy"], m[logProbGapMetric] = s.sums[entropySum]/float64(step.lossTokens), s.sums[logProbGapSum]/s.sums[trainedTargets]
	m["num_tokens"] = float64(s.tokens)
	m["step_time"], m["generation_time"], m["reward_time"] = r.Seconds, s.generating.Seconds(), s.scoring.Seconds()
	if s.clipped != nil {
		s.clipped.addMetrics(m, step.lossCompletions, step.lossTokens)
	}
	if r.Loss = step.loss; !s.onPolicy() {
		r.Loss = s.clipped[clippedLoss] * optstep.Scale(s.terms)
	}
	if r.Metrics, r.RewardInputs = finiteMetrics(m), &step.inputs; len(step.groups) > 0 {
		r.Groups = &step.groups
	}
	return r
}
