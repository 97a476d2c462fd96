package runner

import (
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/training/drift"
	"github.com/gofsdp/gofsdp/train"
)

// driftBefore answers the general prompts, limited by the predicted time of training.
func (r *preparedRank) driftBefore(ctx context.Context, peakFLOPS float64) error {
	if !r.cfg.Train.Drift {
		return nil
	}
	seconds, _ := r.predictTraining(peakFLOPS)
	return r.run.DriftBefore(ctx, seconds, r.printLine)
}

// reportDrift fails only if the run is stopped, because the model is already exported.
func (r *preparedRank) reportDrift(ctx context.Context, sum train.Summary) error {
	d, err := r.run.MeasureDrift(ctx, sum.Seconds)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case err != nil:
		r.printLine("warning: the drift was not measured: %s", oneLine(err))
	case d != nil:
		r.rec.Drift = d
		drift.Print(*d, r.printLine)
		if d.Warning != "" {
			r.printLine("warning: %s", d.Warning)
		}
	}
	return nil
}
