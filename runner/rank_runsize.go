package runner

import (
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// printRunSize states the steps in examples and epochs. A resumed run gets no advice, since it keeps its batches.
func (r *preparedRank) printRunSize() {
	if r.cfg.Data.Random() {
		return
	}
	size := autoplan.MeasureSize(r.run.Work.Train, r.run.Data, sample.Scale{}, r.run.Steps())
	r.printf("schedule: %v\n", size)
	if note := size.PackingNote(); note != "" && !r.run.Resuming {
		r.printf("note: %s\n", note)
	}
}
