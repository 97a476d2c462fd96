package decode

import "github.com/gofsdp/gofsdp/fsdp"

const (
	minRows = 8 // a sequence and its longest draft
	// A GPU's pass gains little from more rows per slot, and is bound by arithmetic beyond maxGPURows.
	gpuRowsPerSlot = 4
	maxGPURows     = 256
)

// DraftLogitRows returns the fsdp.Decoding.LogitRows that suits o if memory is ample, or 0 if o generates nothing.
func DraftLogitRows(o fsdp.Options) int {
	d := o.Decoding
	rows := max(d.Seqs, minRows)
	if o.GPU {
		rows = max(rows, min(gpuRowsPerSlot*d.Seqs, maxGPURows))
	}
	return min(rows, d.Seqs*d.Prefill)
}

// FitDrafts returns build's plan of o with drafts. It halves their rows until fits accepts the plan, and returns nil
// if it accepts none. For a pipeline, build must be fsdp.FullestPlan, so that all stages choose the same rows.
// Call it last, so that drafts change no batch and no number of slots, and never keep a job from fitting.
func FitDrafts(o fsdp.Options, build func(fsdp.Options) (*fsdp.Plan, error), fits func(*fsdp.Plan) bool) *fsdp.Plan {
	d := &o.Decoding
	for d.LogitRows = DraftLogitRows(o); d.LogitRows > 1; d.LogitRows = max(d.LogitRows/2, d.Seqs) {
		// The plan without drafts reports any error.
		if plan, err := build(o); err == nil && fits(plan) {
			return plan
		}
		if d.LogitRows == d.Seqs {
			break
		}
	}
	return nil
}

// DraftShortageNote is for a run that wants drafts, but for which LacksDrafts holds.
const DraftShortageNote = "no drafts fit in memory beside a full batch of replies, so speculative decoding gains little or nothing; " +
	"shorter replies or fewer at once would leave memory for them"

// LacksDrafts reports whether the options that a run got after FitDrafts have no rows for drafts beside a full batch, although some would suit them.
func LacksDrafts(o fsdp.Options) bool {
	return o.Decoding.LogitRows <= o.Decoding.Seqs && DraftLogitRows(o) > o.Decoding.Seqs
}
