package grpo

import (
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/rl/rollout"
)

// evaluateReference sets the Reference of each batch to its losses under the initial weights. It is collective.
func evaluateReference(ctx context.Context, e *fsdp.Engine, batches []rollout.MicroBatch) error {
	err := e.WithReference(func() error {
		for i := range batches {
			progress.Tick(ctx)
			announceImages(e, batches[i:])
			if err := e.EvaluateAtTemperature(batches[i].Batch); err != nil {
				return err
			}
			batches[i].Reference = slices.Clone(e.Losses())
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("evaluating the reference of the KL term: %w", err)
	}
	return nil
}
