package runner

import (
	"cmp"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/record"
)

// recordDrafts notes in the record that a plan has drafts, if it does, and adds to their counts.
func (r *registeredRank) recordDrafts(plan *fsdp.Plan, computed, accepted int64) {
	if plan.Decoding.LogitRows == 0 {
		return
	}
	d := *cmp.Or(r.rec.Drafts, &record.Drafts{}) // a copy, because a sent record may share the pointer
	d.LogitRows = plan.Decoding.LogitRows
	d.Computed += computed
	d.Accepted += accepted
	d.AcceptedShare = float64(d.Accepted) / float64(max(d.Computed, 1))
	r.rec.Drafts = &d
}
