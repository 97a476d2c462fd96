// Package deal divides the examples of a training step among the ranks, so that all compute about
// equally many rows. A layout depends only on the examples' sizes and the shape of the micro-batches.
// Every rank, a resumed run and the planner therefore derive the same one.
package deal

import (
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/packed"
)

// Grid is the sequences that a plan has memory for in one step.
type Grid struct {
	Ranks        int
	MicroBatches int  // of each rank
	Seqs, SeqLen int  // of a micro-batch
	Halves       bool // a pipeline sizes the two halves of a micro-batch separately
}

// GridOf returns the grid of a plan whose ranks each run that many micro-batches.
func GridOf(o *fsdp.Options, microBatches int) Grid {
	return Grid{Ranks: o.Mesh.Size(), MicroBatches: microBatches, Seqs: o.Seqs, SeqLen: o.SeqLen, Halves: len(o.BlockRows(nil)) > 1}
}

// passes returns the number of a rank's passes in a step. A pass is a micro-batch or, with Halves, half of one.
func (g Grid) passes() int { return g.passOf(g.MicroBatches*g.Seqs-1) + 1 }

// passOf returns the pass that computes a rank's sequence seq.
func (g Grid) passOf(seq int) int {
	micro := seq / g.Seqs
	switch {
	case !g.Halves:
		return micro
	case seq%g.Seqs < g.Seqs/2:
		return 2 * micro
	}
	return 2*micro + 1
}

// Layout has each rank's sequences of a step, micro-batch after micro-batch. Some may be empty.
type Layout [][]packed.Sequence

// Empty returns a layout without examples.
func (g Grid) Empty() Layout {
	perRank := g.MicroBatches * g.Seqs
	return slices.Collect(slices.Chunk(make([]packed.Sequence, g.Ranks*perRank), perRank))
}

// UsedMicroBatches counts the micro-batches up to the last one in which any rank has an example.
func (g Grid) UsedMicroBatches(l Layout) (n int) {
	for _, sequences := range l {
		for seq, examples := range sequences {
			if len(examples) > 0 {
				n = max(n, seq/g.Seqs+1)
			}
		}
	}
	return n
}

// Packs lays out a step of a stored dataset. The ranks take turns at its packs, which the grid must
// hold, and Balance is applied to the result. With join, a rank's consecutive packs share a sequence where they fit.
func (g Grid) Packs(packs []packed.Sequence, join bool) Layout {
	l := g.Empty()
	used := make([]int, g.Ranks) // sequences
	for i, pack := range packs {
		rank := i / g.Seqs % g.Ranks
		if last := used[rank] - 1; join && last >= 0 && l[rank][last].Rows()+pack.Rows() <= g.SeqLen {
			l[rank][last] = slices.Concat(l[rank][last], pack)
			continue
		}
		l[rank][used[rank]] = pack
		used[rank]++
	}
	return g.Balance(l)
}

// load measures a layout in rows.
type load struct {
	total   int
	busiest int // of one rank, which sets the time if ranks synchronize once per step
	// lockstep sums the largest rank's rows in each pass. It sets the time of a pipeline, or with sharded weights.
	lockstep int
}

func (g Grid) measure(l Layout) (m load) {
	rows, largest := make([]int, g.passes()), make([]int, g.passes())
	for _, sequences := range l {
		clear(rows)
		for seq, examples := range sequences {
			pass := g.passOf(seq)
			rows[pass] += examples.Rows()
			largest[pass] = max(largest[pass], rows[pass])
		}
		m.total += sum(rows)
		m.busiest = max(m.busiest, sum(rows))
	}
	m.lockstep = sum(largest)
	return m
}

func sum(values []int) (total int) {
	for _, v := range values {
		total += v
	}
	return total
}
