package runner

import (
	"cmp"
	"context"
	"errors"

	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/train/drift"
)

// driftBefore answers the general prompts, limited by the predicted time of training.
func (r *preparedRank) driftBefore(ctx context.Context, peakFLOPS float64) error {
	if !r.cfg.Train.Drift {
		return nil
	}
	seconds, _ := r.predictTraining(peakFLOPS)
	return r.run.Forgetting.DriftBefore(ctx, seconds, r.printLine)
}

// reportDrift fails only if the run is stopped, because the model is already exported.
func (r *preparedRank) reportDrift(ctx context.Context, sum train.Summary) error {
	d, err := r.run.Forgetting.MeasureDrift(ctx, sum.Seconds)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case err != nil:
		r.rec.DriftSkipped = oneLine(err)
		r.printLine("warning: the drift was not measured: %s", r.rec.DriftSkipped)
	case d != nil:
		if d.Reference.WeightsDigest == "" && r.run.Plan.Adapter == nil { // such a run resumes without its initial weights
			d.Reference.WeightsDigest, _ = r.rec.Model.WeightsDigest.Get()
		}
		r.rec.Drift = d
		drift.Print(*d, r.printLine)
	case r.cfg.Train.Drift:
		r.rec.DriftSkipped = cmp.Or(r.rec.DriftSkipped, drift.ErrNoReplies.Error())
	}
	return nil
}
