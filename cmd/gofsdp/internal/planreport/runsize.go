package planreport

import (
	"fmt"
	"io"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// writeRunSize states the steps in examples and epochs, if the data was read.
func (r *Report) writeRunSize(w io.Writer) {
	if r.size.Steps == 0 {
		return
	}
	fmt.Fprintf(w, "schedule: %v\n", r.size)
	if note := r.size.PackingNote(); note != "" && r.resumed.Step == 0 {
		fmt.Fprintf(w, "note: %s\n", note)
	}
	t, ranks := r.cfg.Train, r.cfg.Scaling.Workers
	batch, unit := t.Batch, "sequences"
	if t.Generates() {
		batch, unit = t.GRPO.PromptsPerStep, "prompts"
	}
	if batch > 1 && batch%ranks != 0 {
		fmt.Fprintf(w, "note: a step's %d %s do not divide among %d ranks, so some ranks wait for the others\n", batch, unit, ranks)
	}
}

// checkSchedule rejects a warm-up or decay that exceeds the run, unless its steps are unknown or estimated.
func (r *Report) checkSchedule() error {
	if r.size.Steps == 0 || r.size.Sampled {
		return nil
	}
	return autoplan.Schedule(r.cfg.Train).Check(r.size.Steps, r.cfg.Train.Epochs)
}
