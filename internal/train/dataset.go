package train

import (
	"context"
	"iter"
	"math"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/record"
)

// packLoss is a loss on the packs of one stored dataset: a mean over terms, such as targets or pairs. The
// methods that a step calls must not allocate. If its objective plans row weights, it also has a method
// weigh, for fsdp.Engine.SetRowWeights.
type packLoss interface {
	// terms returns the number of terms in packs with that many targets and examples.
	terms(targets, examples int) int
	// begin starts a step or an evaluation of these packs, over all ranks.
	begin(packs []pack.PackRef, terms int)
	// batch starts a micro-batch. Its first sequences are packs, and the rest are padding.
	batch(packs []pack.PackRef)
	// place adds examples to the micro-batch, from that row on.
	place(examples packed.Sequence, row int)
	fsdp.StepLoss
	// describe returns r with the loss's own metrics of a completed step.
	describe(r record.StepReport) record.StepReport
	// evaluation returns the result of the set's first packs, given their summed loss and their terms.
	evaluation(sum float64, terms, packs int) Evaluation
}

// datasetTrainer is the trainer of every objective that reads a stored dataset.
type datasetTrainer struct {
	engine  *fsdp.Engine
	heldOut *pack.Dataset
	newLoss func(*pack.Dataset) packLoss

	spans [][]lossSpan // by sequence of a periodic evaluation
	terms []float64    // by span
}

// lossSpan is the rows of a held-out sequence that are one observation when steps are compared.
type lossSpan struct {
	index    int // among the spans of all sequences
	from, to int
}

// newDatasetTrainer divides the sequences of a periodic evaluation, and counts the loss's terms in each
// span. A span is a whole sequence or, with train.examples_per_step, a reply: that setting can
// put all held-out examples into one sequence, which would give no standard error.
func newDatasetTrainer(s Settings, e *fsdp.Engine, set *pack.Dataset, newLoss func(*pack.Dataset) packLoss) *datasetTrainer {
	packs, loss := firstPacks(set, s.EvalPacks), newLoss(set)
	t := &datasetTrainer{engine: e, heldOut: set, newLoss: newLoss, spans: make([][]lossSpan, len(packs))}
	for i, ref := range packs {
		add := func(from, to, n int) {
			t.spans[i], t.terms = append(t.spans[i], lossSpan{len(t.terms), from, to}), append(t.terms, float64(n))
		}
		if s.ExamplesPerStep == 0 {
			add(0, set.Length(), loss.terms(countTargets(set, packs[i:i+1])))
			continue
		}
		p := set.NewPack()
		set.Read(ref.Epoch, ref.Pack, p)
		for from, to := 0, 0; from < len(p.Targets); from = to + 1 {
			for to = from; to < len(p.Targets) && p.Targets[to] >= 0; {
				to++
			}
			if to > from {
				add(from, to, loss.terms(to-from, 1))
			}
		}
	}
	return t
}

func (t *datasetTrainer) source(j *Job) (batchSource, error) {
	if j.Settings.MeansExamples() {
		return newExampleMeansSource(j)
	}
	return newDatasetSource(j, t.newLoss(j.Train))
}

func (t *datasetTrainer) observations() []float64 { return t.terms }

func (t *datasetTrainer) evaluate(ctx context.Context, _, n int, losses []float64) (Evaluation, error) {
	set := t.heldOut
	if losses == nil {
		return evaluate(ctx, t.engine, set, n, t.newLoss(set), nil)
	}
	bySpan, masked := t.newLoss(set), make([]float32, set.Length()) // a sequence's losses, 0 outside one span
	bySpan.begin(firstPacks(set, len(t.spans)), int(total(t.terms)))
	return evaluate(ctx, t.engine, set, n, t.newLoss(set), func(own []pack.PackRef, rows []float32) {
		for i, ref := range own {
			if ref.Pack >= len(t.spans) {
				continue
			}
			bySpan.batch(own[i : i+1])
			for _, s := range t.spans[ref.Pack] {
				copy(masked[s.from:s.to], rows[i*set.Length()+s.from:])
				losses[s.index] = bySpan.Add(masked)
				clear(masked[s.from:s.to])
			}
		}
	})
}

// upcoming yields the token ids of micro-batch m of the current step, and of the later ones. It overwrites d.buffer.
func (d *datasetSource) upcoming(m int) iter.Seq[[]int32] {
	if d.dealer != nil {
		return d.dealer.upcoming(d.buffer, d.layout, m, func(ahead int) []pack.PackRef { return d.packsOf(d.nextSampler, d.step+ahead) })
	}
	return imagefeed.Batches(m, math.MaxInt, func(m int) []int32 {
		packs := d.packsOf(d.nextSampler, d.step+m/d.microBatches)
		return d.buffer.read(d.job.Train, share(d.job.Engine.Plan, packs, m%d.microBatches)).IDs
	})
}
