package predict

import (
	"cmp"
	"slices"
	"sync"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/balance"
	"github.com/gofsdp/gofsdp/internal/data/packed"
)

// Lengths is a sample of a run's steps, from which predictions take the rows that the blocks run on.
type Lengths struct {
	SeqLen int                 // the sample says nothing about plans of another length
	Steps  [][]packed.Sequence // the packs of each step
	// Compacted says that a rank joins its sequences of a step where they fit, before it forms micro-batches.
	Compacted bool

	dealt sync.Map // the results of filledRows by grid, since a search prices many plans with each
}

// Fill returns the share of the sampled sequences' rows that are not padding.
func (l *Lengths) Fill() float64 {
	filled, all := 0, 0
	for _, step := range l.Steps {
		for _, pack := range step {
			filled += pack.Rows()
		}
		all += len(step) * l.SeqLen
	}
	return float64(filled) / float64(all)
}

// WithSeqLen returns the same steps in sequences of another length, which must hold each pack. l may be nil.
func (l *Lengths) WithSeqLen(length int) *Lengths {
	if l == nil {
		return nil
	}
	return &Lengths{SeqLen: length, Steps: l.Steps, Compacted: l.Compacted}
}

func (l *Lengths) describes(o *fsdp.Options) bool { return l != nil && l.SeqLen == o.SeqLen }

// blockRows returns fsdp.Options.BlockRows of each micro-batch of the sampled steps.
func (l *Lengths) blockRows(o *fsdp.Options) (rows [][]int) {
	g := balance.GridOf(o, max(o.MicroBatches, 1))
	for micro := range slices.Chunk(l.filledRows(g), g.Ranks*g.Seqs) {
		rows = append(rows, o.BlockRows(micro))
	}
	return rows
}

// filledRows deals the steps as a run does. It returns the sequences' rows by step, micro-batch and rank.
func (l *Lengths) filledRows(g balance.Grid) (filled []int) {
	if cached, ok := l.dealt.Load(g); ok {
		return cached.([]int)
	}
	for _, packs := range l.Steps {
		layout := g.Packs(packs[:min(len(packs), g.Ranks*g.MicroBatches*g.Seqs)], l.Compacted)
		for m := range g.MicroBatches {
			for _, sequences := range layout {
				for _, examples := range sequences[m*g.Seqs:][:g.Seqs] {
					filled = append(filled, examples.Rows())
				}
			}
		}
	}
	l.dealt.Store(g, filled)
	return filled
}

// blockRows returns a sample of the busiest rank's rows in a micro-batch, or nil if all rows are taken to run.
func (w Workload) blockRows(o *fsdp.Options) [][]int {
	switch {
	case w.Rollout.Prompts > 0:
		return w.Rollout.blockRows(o)
	case w.Lengths.describes(o):
		return w.Lengths.blockRows(o)
	}
	return nil
}

// MeanRows returns the rows on which the busiest rank's blocks run in the mean micro-batch.
func (w Workload) MeanRows(o *fsdp.Options) int {
	if sample := w.blockRows(o); sample != nil {
		return sum(meanRows(sample))
	}
	return o.Seqs * o.SeqLen
}

// sizeClasses is the number of sizes at which a micro-batch is priced. Its time is not linear in the
// rows, because small ones are bound by reading the weights.
const sizeClasses = 4

// replayFilled is replay for the mean micro-batch of the workload.
func (m *costModel) replayFilled(stages []*fsdp.Plan, prog *fsdp.Program) (mean Prediction) {
	sample := m.workload.blockRows(&m.plan.Options)
	if sample == nil {
		return m.replay(stages, prog)
	}
	slices.SortStableFunc(sample, func(a, b []int) int { return cmp.Compare(sum(a), sum(b)) })
	perClass := ceilDiv(len(sample), sizeClasses)
	if m.meanSizeOnly || m.workload.Lengths == nil { // the sizes of a rollout are only assumed
		perClass = len(sample)
	}
	sized := *m
	if l := m.workload.Lengths; l != nil { // MeanContext counts the padding, whose rows attend only to themselves
		sized.workload.MeanContext /= l.Fill()
	}
	for class := range slices.Chunk(sample, perClass) {
		sized.resized = m.plan.OpsOnRows(meanRows(class))
		mean.add(sized.replay(stages, prog), float64(len(class))/float64(len(sample)))
	}
	return mean
}

// meanRows returns the mean of each part's rows, rounded up.
func meanRows(sample [][]int) []int {
	mean := make([]int, len(sample[0]))
	for part := range mean {
		for _, rows := range sample {
			mean[part] += rows[part]
		}
		mean[part] = ceilDiv(mean[part], len(sample))
	}
	return mean
}

func sum(values []int) (total int) {
	for _, x := range values {
		total += x
	}
	return total
}
