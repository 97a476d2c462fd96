package grpo

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/train/internal/episode"
)

// RecomputesLogProbs reports whether a rollout's later steps take their old log-probabilities from a training
// pass. An int8 base amplifies the rounding differences from sampling so much that they would clip tokens.
func (s Settings) RecomputesLogProbs(int8Base bool) bool { return int8Base && s.Updates() > 1 }

// recomputeLogProbs replaces the log-probabilities of the episodes that the rollout's later steps train, so a
// checkpoint saves the new ones. It evaluates the very micro-batches of those steps, so that unchanged weights
// give ratios of exactly 1. It must precede the rollout's first update, and is collective.
func (t *Trainer) recomputeLogProbs(ctx context.Context) error {
	r, e := t.Rollout, t.Generator.Engine
	for step := r.First + 1; step < r.End; step++ {
		groups, _ := t.stepGroups(step)
		batches, err := t.pack(groups, 0)
		if err != nil {
			return err
		}
		for _, m := range batches {
			progress.Tick(ctx)
			if err := e.EvaluateAtTemperature(m.Batch); err != nil {
				return fmt.Errorf("computing the old log-probabilities: %w", err)
			}
			for _, leaf := range m.Leaves {
				setLogProbs(&r.Episodes[leaf.Episode], leaf.Rows, e.Losses())
			}
		}
	}
	return nil
}

// setLogProbs gives each sampled token of e the negated loss of its row.
func setLogProbs(e *episode.Episode, rows []int, losses []float32) {
	e.LogProbs = make([]float32, len(e.IDs))
	for i := range e.LogProbs {
		if e.IsSampled(i) {
			e.LogProbs[i], rows = -losses[rows[0]], rows[1:]
		}
	}
}
