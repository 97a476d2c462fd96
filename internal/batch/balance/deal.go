// Package balance divides the examples of a training step among the ranks, so that all have about
// equal work. A layout depends only on the examples' sizes and the shape of the micro-batches.
// Every rank, a resumed run and the planner therefore derive the same one.
package balance

import (
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/model/vision"
)

// Grid is the sequences that a plan has memory for in one step.
type Grid struct {
	Ranks        int
	MicroBatches int  // of each rank
	Seqs, SeqLen int  // of a micro-batch
	Halves       bool // a pipeline sizes the two halves of a micro-batch separately

	// ImageCost is the vision encoder's work for one row of an image, in percent of the decoder's work for a row.
	ImageCost int
}

// GridOf returns the grid of a plan whose ranks each run that many micro-batches.
func GridOf(o *fsdp.Options, microBatches int) Grid {
	return Grid{
		Ranks: o.Mesh.Size(), MicroBatches: microBatches, Seqs: o.Seqs, SeqLen: o.SeqLen, Halves: len(o.BlockRows(nil)) > 1,
		ImageCost: imageCost(o),
	}
}

// imageCost estimates Grid.ImageCost from the GEMMs' FLOPs. It uses only what all ranks' options have in common.
func imageCost(o *fsdp.Options) int {
	if o.Images.MaxTokens == 0 {
		return 0
	}
	// The GEMMs of each weight: forward, the input's gradient, and without an adapter the weight's gradient.
	decoderGEMMs, encoderGEMMs := int64(3), int64(1)
	if o.Adapter != nil {
		decoderGEMMs = 2
	}
	v := &o.Images.Vision
	// A backward pass through the blocks usually repeats their forward pass. Kept activations are
	// ignored, because they depend on the free memory, which may differ when a run resumes.
	if o.Images.Train && vision.FrozenBlocks(*v, o.Trainable()) < v.Layers {
		encoderGEMMs += decoderGEMMs
	}
	patches := int64(v.MergeSize * v.MergeSize)
	weights := int64(12 * v.Layers * v.Hidden * v.Hidden) // a block has 4 squares for attention, and about 8 for its MLP
	return int(100 * encoderGEMMs * patches * weights / (decoderGEMMs * o.Model.ActiveParams()))
}

// encoding returns the vision encoder's work for an example that shares its first rows, in rows of the decoder.
func (g Grid) encoding(x *packed.Example, shared int) int {
	return x.EncodedRows(shared) * g.ImageCost / 100
}

// passes bounds the number of a rank's passes in a step. A pass of the decoder is a micro-batch or, with Halves, half
// of one. The vision encoder's work for a micro-batch is a pass of its own, because the decoder waits for it.
func (g Grid) passes() int { return 3 * g.MicroBatches }

// encoderPassOf returns the pass that encodes the images of a rank's sequence seq.
func (g Grid) encoderPassOf(seq int) int { return 2*g.MicroBatches + seq/g.Seqs }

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

// load measures a layout in rows of the decoder, to which the vision encoder's work is converted.
type load struct {
	total   int
	busiest int // of one rank, which sets the time if ranks synchronize once per step
	// lockstep sums the largest rank's rows in each pass. It sets the time of a pipeline, or with sharded weights.
	lockstep int
}

func (m load) isWithin(other load) bool {
	return m.busiest <= other.busiest && m.lockstep <= other.lockstep
}

func (g Grid) measure(l Layout) (m load) {
	rows, largest := make([]int, g.passes()), make([]int, g.passes())
	for _, sequences := range l {
		clear(rows)
		for seq, examples := range sequences {
			rows[g.passOf(seq)] += examples.Rows()
			for _, x := range examples {
				rows[g.encoderPassOf(seq)] += g.encoding(&x, x.Shared)
			}
		}
		for pass := range rows {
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
