package preflight

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// readRunSize sets r.size. A file that cannot be opened gets a note, since CheckData accepts it.
func (r *Report) readRunSize(ctx context.Context) {
	reading := r.readData(ctx)
	r.size, r.decoding = reading.volume.Size, reading.volume.Decoding
	for _, note := range reading.volume.BadRowNotes {
		r.notes = append(r.notes, "Data: "+note)
	}
	if r.size.Steps == 0 && errors.As(reading.err, new(*fs.PathError)) {
		r.notes = append(r.notes, fmt.Sprintf("The data was not read: %v", reading.err))
	}
}

// writeRunSize states the steps in examples and epochs, if the data was read, and notes idle ranks.
func (r *Report) writeRunSize(w io.Writer) {
	t, ranks := r.cfg.Train, r.cfg.Scaling.Workers
	if r.size.Steps > 0 {
		fmt.Fprintf(w, "schedule: %v\n", r.size)
		if note := r.size.PackingNote(); note != "" && r.resumed.Step == 0 {
			fmt.Fprintf(w, "note: %s\n", note)
		}
		writeDecoding(w, r.decoding, r.size.PerStep/float64(ranks), r.chosen.Prediction.Step)
		r.writeFeatureCache(w)
	} else if !t.Generates() { // the batch may depend on the data
		return
	}
	batch, unit := t.Batch, "sequences"
	if t.Generates() {
		batch, unit = t.GRPO.PromptsPerStep, "prompts"
	}
	if batch > 1 && batch%ranks != 0 {
		fmt.Fprintf(w, "note: a step's %d %s do not divide among %d ranks, so some ranks wait for the others\n", batch, unit, ranks)
	} else if t.Generates() && r.rolloutPrompts() < ranks {
		fmt.Fprintf(w, "note: only %d of %d ranks get a prompt in a rollout; raise train.grpo.prompts_per_step, or use fewer ranks\n", r.rolloutPrompts(), ranks)
	}
}

func (r *Report) rolloutPrompts() int {
	return r.cfg.Train.GRPO.PromptsPerStep * max(r.cfg.Train.GRPO.UpdatesPerRollout, 1)
}

// checkSchedule rejects a warm-up or decay that exceeds the run, unless its steps are unknown or estimated.
func (r *Report) checkSchedule() error {
	if r.size.Steps == 0 || r.size.Sampled {
		return nil
	}
	return autoplan.Schedule(r.cfg.Train).Check(r.size.Steps, r.cfg.Train.Epochs)
}

// writeFeatureCache states the spare RAM in which a run keeps a frozen vision encoder's outputs.
func (r *Report) writeFeatureCache(w io.Writer) {
	if r.plan == nil || r.plan.FeatureBytes(1) == 0 {
		return
	}
	spare := r.problem.SpareHostBytes(r.plan)
	if images := spare / r.plan.FeatureBytes(int64(r.plan.Images.MaxTokens)); images > 0 {
		fmt.Fprintf(w, "image features: each rank keeps those that it needs again in up to %s of spare RAM, or %s of the largest size; "+
			"the predicted time ignores that\n", text.Bytes(spare), text.Count(int(images), "image"))
	}
}
