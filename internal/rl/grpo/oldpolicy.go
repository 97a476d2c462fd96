package grpo

import (
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/rl/episode"
)

// RecomputesLogProbs reports whether a rollout's later steps take their old log-probabilities from a training
// pass. An int8 base amplifies the rounding differences from sampling so much that they would clip tokens.
// GSPO's bounds, such as 0.0003, are narrower than the differences in bf16.
func (s Settings) RecomputesLogProbs(int8Base bool) bool {
	return (int8Base || s.SequenceRatios()) && s.RolloutSteps() > 1
}

// recomputeLogProbs replaces the log-probabilities of the episodes that the rollout's later steps train, so a
// checkpoint saves the new ones. It evaluates the very micro-batches of those steps, so that unchanged weights
// give ratios of exactly 1. It must precede the rollout's first update, and is collective.
func (t *Trainer) recomputeLogProbs(ctx context.Context) error {
	r, e := t.Rollout, t.Generator.Engine
	var computed []oldLogProbs
	for step := r.First + 1; step < r.End && step <= r.First+r.parts; step++ {
		groups, _ := t.stepGroups(step)
		batches, err := t.pack(groups, 0)
		if err != nil {
			return err
		}
		for i, m := range batches {
			progress.Tick(ctx)
			announceImages(e, batches[i:])
			if err := e.EvaluateAtTemperature(m.Batch); err != nil {
				return fmt.Errorf("computing the old log-probabilities: %w", err)
			}
			for _, leaf := range m.Leaves {
				old := oldLogProbs{Episode: leaf.Episode, Branch: leaf.Branch}
				for _, row := range leaf.Rows {
					old.Sampled = append(old.Sampled, -e.Losses()[row])
				}
				computed = append(computed, old)
			}
		}
	}
	byRank, err := episode.AllGather(e, computed) // an episode stays with the rank that sampled it
	if err != nil {
		return err
	}
	own := OwnIndexes(e.Plan, len(r.prompts), t.NumGenerations)
	byEpisode := map[int][]oldLogProbs{}
	for _, old := range slices.Concat(byRank...) {
		byEpisode[old.Episode] = append(byEpisode[old.Episode], old)
	}
	for k, i := range own {
		setLogProbs(&r.Episodes[k], byEpisode[i])
	}
	return nil
}

// oldLogProbs is the result of recomputeLogProbs for one branch.
type oldLogProbs struct {
	Episode int // among those of all ranks
	Branch  int
	Sampled []float32 // by sampled token
}

// setLogProbs replaces the log-probabilities of the sampled tokens in some branches of e.
func setLogProbs(e *episode.Episode, computed []oldLogProbs) {
	logProbs := make([]float32, len(e.IDs))
	copy(logProbs, e.LogProbs)
	branches := e.Branches()
	for _, old := range computed {
		tokens := slices.DeleteFunc(branches[old.Branch].Sampled, func(token int) bool { return token < 0 })
		for k, token := range tokens {
			logProbs[token] = old.Sampled[k]
		}
	}
	e.LogProbs = logProbs
}
