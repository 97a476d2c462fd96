package preflight

import (
	"fmt"
	"io"
)

// paddingSummary describes the rows that a run's blocks skip.
type paddingSummary struct {
	PlannedRows int `json:"micro_batch_rows"`
	MeanRows    int `json:"mean_computed_rows"` // on the busiest rank
}

// padding returns nil if the sequences are full, or their lengths are unknown.
func (r *Report) padding() *paddingSummary {
	p := &paddingSummary{PlannedRows: r.plan.Seqs * r.plan.SeqLen, MeanRows: r.problem.Workload().MeanRows(&r.plan.Options)}
	if p.MeanRows == p.PlannedRows {
		return nil
	}
	return p
}

func (r *Report) writePadding(w io.Writer) {
	p := r.padding()
	if p == nil {
		return
	}
	fmt.Fprintf(w, "padding is skipped: on average, the busiest rank computes %d of a micro-batch's %d rows\n", p.MeanRows, p.PlannedRows)
}

// LengthWarning names a shorter data.sequence_length that is clearly faster, or returns "". A resumed run keeps its own.
func (r *Report) LengthWarning() string {
	if r.resumed.Step > 0 || r.cfg.Data.SequenceLength != r.written.Data.SequenceLength {
		return ""
	}
	return r.problem.ShorterLengthAdvice(r.chosen)
}
