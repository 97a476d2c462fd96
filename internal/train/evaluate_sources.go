package train

import (
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// SourceLoss is the part of an evaluation that comes from one of data.sources.
type SourceLoss struct {
	Loss    float64 `json:"loss"` // nats per target; of preference pairs, of the chosen answers
	Targets int64   `json:"targets"`
}

// sourceSums has the summed loss and the number of targets of each source, in turn.
type sourceSums []float64

// add counts the rows' losses of one micro-batch.
func (s sourceSums) add(set *pack.Dataset, packs []pack.PackRef, losses []float32) {
	if len(s) == 0 {
		return
	}
	for seq, ref := range packs {
		for _, span := range set.SourceSpans(ref.Pack) {
			s[2*span.Source] += fsdp.TotalLoss(losses[seq*set.Length():][span.Start:span.End])
			s[2*span.Source+1] += float64(span.Targets)
		}
	}
}

// reduce returns the means over all ranks, or nil if there is no source or a loss is not finite. It is collective.
func (s sourceSums) reduce(e *fsdp.Engine) ([]SourceLoss, error) {
	if len(s) == 0 {
		return nil, nil
	}
	if err := e.Sum(s); err != nil || !finite(total(s)) {
		return nil, err
	}
	losses := make([]SourceLoss, len(s)/2)
	for i := range losses {
		losses[i] = SourceLoss{s[2*i] / max(s[2*i+1], 1), int64(s[2*i+1])}
	}
	return losses, nil
}
