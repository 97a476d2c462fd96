package train

import (
	"context"
	"iter"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/balance"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/decode"
)

// dealer rearranges the examples of a step's packs, so that the ranks have about equal work.
// Every rank knows all lengths, so nothing is sent.
type dealer struct {
	set      *pack.Dataset
	grid     balance.Grid
	rank     int
	stepSize int  // in packs
	join     bool // see balance.Grid.Packs
}

// newDealer returns nil if the packs of a training set run as they are.
func newDealer(s Settings, set *pack.Dataset, p *fsdp.Plan) *dealer {
	ranks := p.Mesh.Size()
	limited := s.MaxExamplesPerStep > 0
	if !set.HasExamples() || !limited && (ranks == 1 || !p.SkipPadding) {
		return nil
	}
	microBatches := s.paddedBatch(p.Seqs*ranks) / p.Seqs / ranks
	return &dealer{
		set: set, grid: balance.GridOf(&p.Options, microBatches),
		rank: p.Rank, stepSize: s.stepSequences(), join: limited,
	}
}

// arrange returns the layout of the step that has these packs.
func (d *dealer) arrange(refs []pack.PackRef) balance.Layout {
	packs := make([]packed.Sequence, len(refs))
	for i, ref := range refs {
		packs[i] = d.set.PackExamples(ref.Epoch, ref.Pack)
		if d.grid.ImageCost > 0 {
			d.set.FindImages(packs[i])
		}
	}
	return d.grid.Packs(packs, d.join)
}

// sequences returns this rank's micro-batch m.
func (d *dealer) sequences(l balance.Layout, m int) []packed.Sequence {
	return l[d.rank][m*d.grid.Seqs:][:d.grid.Seqs]
}

// read fills b with this rank's micro-batch m, and tells loss where its examples are.
func (d *dealer) read(b batch, l balance.Layout, m int, loss packLoss) fsdp.Batch {
	loss.batch(nil)
	for seq, examples := range d.sequences(l, m) {
		d.set.ReadExamples(examples, b.pack(seq))
		loss.place(examples, seq*b.length)
	}
	return b.Batch
}

// upcoming reads this rank's micro-batches into b, from micro-batch m of l on, and yields their token ids.
// packsAfter returns the packs of the step that many after l's, or none at the end.
func (d *dealer) upcoming(b batch, l balance.Layout, m int, packsAfter func(steps int) []pack.PackRef) iter.Seq[[]int32] {
	return func(yield func([]int32) bool) {
		for steps := 1; ; steps++ {
			for ; m < d.grid.UsedMicroBatches(l); m++ {
				for seq, examples := range d.sequences(l, m) {
					d.set.ReadExamples(examples, b.pack(seq))
				}
				if !yield(b.IDs) {
					return
				}
			}
			packs := packsAfter(steps)
			if len(packs) == 0 {
				return
			}
			l = d.arrange(packs)
			m = 0
		}
	}
}

// forward runs the forward pass on the micro-batches of the first epoch's steps. After each it calls visit
// with the number of packs that it completes. It is collective.
func (d *dealer) forward(ctx context.Context, e *fsdp.Engine, set *pack.Dataset, loss packLoss, visit func(packs int)) error {
	b, err := newBatchOf(set, e.Plan)
	if err != nil {
		return err
	}
	all := firstPacks(set, 0)
	packsOf := func(step int) []pack.PackRef {
		return all[min(step*d.stepSize, len(all)):min((step+1)*d.stepSize, len(all))]
	}
	for step := 0; step*d.stepSize < len(all); step++ {
		packs := packsOf(step)
		layout := d.arrange(packs)
		used := d.grid.UsedMicroBatches(layout)
		for m := range used {
			if err := decode.Canceled(ctx, e); err != nil {
				return err
			}
			imagefeed.Announce(e, d.upcoming(b, layout, m, func(ahead int) []pack.PackRef { return packsOf(step + ahead) }))
			if err := e.Evaluate(d.read(b, layout, m, loss)); err != nil {
				return err
			}
			visit(len(packs)*(m+1)/used - len(packs)*m/used)
		}
	}
	return nil
}
