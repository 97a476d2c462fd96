package train

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/batch/balance"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/record"
)

// batchSource supplies the micro-batches and the loss of each training step.
type batchSource interface {
	// prepare begins a step, counted from 0. It may be collective, and all ranks get the same result.
	prepare(ctx context.Context, step int) (stepSize, error)
	// microBatch returns this rank's micro-batch m of that step, which is valid until the next call.
	// A replay after a NaN asks for each again.
	microBatch(m int) fsdp.Batch
	fsdp.StepLoss
	// describe returns r with the counts and metrics of the completed step. The next call may reuse r.Metrics.
	describe(r record.StepReport) record.StepReport
}

// stepSize is the number of micro-batches of each rank, and of loss terms on all ranks.
type stepSize struct{ microBatches, terms int }

// datasetSource is the batchSource of a stored dataset. Without a dealer or images, it allocates only where
// an epoch begins.
type datasetSource struct {
	packLoss
	job          *Job
	sampler      *pack.Sampler
	buffer       batch
	microBatches int
	dealer       *dealer // may be nil

	tokenFLOPs, targetFLOPs float64 // the coefficients of Plan.ModelFLOPs, which allocates

	nextSampler *pack.Sampler // for upcoming; nil without images

	step              int
	packs             []pack.PackRef // of the step, over all ranks
	targets, examples int            // in packs
	layout            balance.Layout // of packs, with a dealer
}

func newDatasetSource(j *Job, loss packLoss) (d *datasetSource, err error) {
	p, ranks := j.Engine.Plan, j.Engine.Plan.Mesh.Size()
	sequences := j.Settings.paddedBatch(p.Seqs * ranks)
	if sequences%(p.Seqs*ranks) != 0 {
		return nil, fmt.Errorf("train.batch: %d sequences cannot be split into micro-batches of %d for %s", j.Settings.Batch, p.Seqs, text.Count(ranks, "rank"))
	}
	d = &datasetSource{
		packLoss: loss, job: j, microBatches: sequences / p.Seqs / ranks,
		tokenFLOPs: p.ModelFLOPs(1, 0), targetFLOPs: p.ModelFLOPs(0, 1),
	}
	if d.sampler, err = pack.NewSampler(j.Train, j.Settings.stepSequences()); err != nil {
		return nil, err
	}
	if w, ok := loss.(interface {
		weigh(losses, weights []float32)
	}); ok {
		j.Engine.SetRowWeights(w.weigh)
	}
	d.dealer = newDealer(j.Settings, j.Train, p)
	if p.Images.MaxTokens > 0 { // the other call reports the error
		d.nextSampler, _ = pack.NewSampler(j.Train, j.Settings.stepSequences())
	}
	d.buffer, err = newBatchOf(j.Train, p)
	return d, err
}

// packsOf returns the packs of a step, without those beyond the last epoch.
func (d *datasetSource) packsOf(sampler *pack.Sampler, step int) []pack.PackRef {
	s, set := &d.job.Settings, d.job.Train
	packs := sampler.Step(step)
	if s.Steps == 0 && s.padsLastStep(set) {
		left := max(s.Epochs*set.Packs()-step*s.stepSequences(), 0)
		return packs[:min(len(packs), left)]
	}
	return packs
}

func (d *datasetSource) prepare(_ context.Context, step int) (stepSize, error) {
	d.step = step
	d.packs = d.packsOf(d.sampler, step)
	d.targets, d.examples = countTargets(d.job.Train, d.packs)
	size := stepSize{d.microBatches, d.terms(d.targets, d.examples)}
	d.begin(d.packs, size.terms)
	if d.dealer != nil {
		d.layout = d.dealer.arrange(d.packs)
		if d.job.Engine.Plan.VariableBatch {
			size.microBatches = d.dealer.grid.UsedMicroBatches(d.layout)
		}
	}
	return size, nil
}

func (d *datasetSource) microBatch(m int) (b fsdp.Batch) {
	if d.nextSampler != nil {
		imagefeed.Announce(d.job.Engine, d.upcoming(m))
	}
	if d.dealer != nil {
		b = d.dealer.read(d.buffer, d.layout, m, d.packLoss)
	} else {
		packs := share(d.job.Engine.Plan, d.packs, m)
		d.batch(packs)
		b = d.buffer.read(d.job.Train, packs)
	}
	return b
}

func (d *datasetSource) describe(r record.StepReport) record.StepReport {
	r.Tokens = d.job.Settings.stepTokens(d.job.Train, d.packs)
	r.Targets = d.targets
	r.Examples = d.examples
	r.FLOPs = d.tokenFLOPs*float64(filledTokens(d.job.Train, d.packs)) + d.targetFLOPs*float64(r.Targets)
	return d.packLoss.describe(r)
}
