package train

import (
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
)

// batch is a micro-batch with its sequences as packs.
type batch struct {
	fsdp.Batch
	length int
}

func newBatch(seqs, length int) batch {
	return batch{fsdp.Batch(data.NewPack(seqs * length)), length}
}

// newBatchOf returns a micro-batch of the plan that can hold the packs of set.
func newBatchOf(set *data.Dataset, p *fsdp.Plan) (batch, error) {
	b := newBatch(p.Seqs, set.Length())
	if set.SharesPrefixes() {
		if !p.SharePrefixes {
			return b, errors.New("data.share_prefixes: the engine was planned without it; set fsdp.Options.SharePrefixes")
		}
		b.End = make([]int32, len(b.IDs))
	}
	return b, nil
}

// pack returns sequence i in place.
func (b batch) pack(i int) data.Pack {
	from, to := i*b.length, (i+1)*b.length
	p := data.Pack{IDs: b.IDs[from:to], Targets: b.Targets[from:to], Start: b.Start[from:to], Pos: b.Pos[from:to]}
	if b.End != nil {
		p.End = b.End[from:to]
	}
	return p
}

// StepsOver returns the number of steps of a run with these settings over set.
//
// Sequences of the last epoch that do not fill a step are left out. With shared
// prefixes they could hold hundreds of examples, so they get a padded last step.
func (s Settings) StepsOver(set *data.Dataset) int {
	switch {
	case s.Steps > 0:
		return s.Steps
	case set.SharesPrefixes():
		return (s.Epochs*set.Packs() + s.Batch - 1) / s.Batch
	}
	return max(s.Epochs*set.Packs()/s.Batch, 1)
}

// stepReader reads the training data of one rank, step by step.
type stepReader struct {
	set     *data.Dataset
	plan    *fsdp.Plan
	sampler *data.Sampler
	epochs  int // sequences of later epochs are replaced by padding
	batch   batch
	pairs   *pairLoss // follows the reading; nil unless the objective is DPO
}

func newStepReader(set *data.Dataset, s Settings, p *fsdp.Plan) (r *stepReader, err error) {
	if ranks := p.Mesh.Size(); s.Batch%(p.Seqs*ranks) != 0 {
		return nil, fmt.Errorf("train.batch: %d sequences cannot be split into micro-batches of %d for %s", s.Batch, p.Seqs, Number(ranks, "rank"))
	}
	r = &stepReader{set: set, plan: p, epochs: math.MaxInt}
	if s.Steps == 0 && set.SharesPrefixes() {
		r.epochs = s.Epochs
	}
	if r.sampler, err = data.NewSampler(set, s.Batch); err != nil {
		return nil, err
	}
	r.batch, err = newBatchOf(set, p)
	return r, err
}

// count returns the targets and examples of a step, over all ranks. It precedes the step's reads.
func (r *stepReader) count(step int) (targets, examples int) {
	chosenTargets := 0
	for _, ref := range r.sampler.Step(step) {
		if ref.Epoch < r.epochs {
			targets += r.set.Valid(ref.Epoch, ref.Pack)
			examples += r.set.Examples(ref.Epoch, ref.Pack)
			if r.pairs != nil {
				chosenTargets += r.pairs.chosenTargets(ref.Epoch, ref.Pack)
			}
		}
	}
	if r.pairs != nil {
		r.pairs.normalize(examples, chosenTargets)
	}
	return targets, examples
}

// read returns this rank's micro-batch m of a step, which is valid until the next call.
// Ranks take turns, so that the first micro-batches of all are the step's first packs.
func (r *stepReader) read(step, m int) fsdp.Batch {
	at := (m*r.plan.Mesh.Size() + r.plan.Rank) * r.plan.Seqs
	r.pairs.beginBatch()
	for i, ref := range r.sampler.Step(step)[at : at+r.plan.Seqs] {
		if ref.Epoch < r.epochs {
			r.set.Read(ref.Epoch, ref.Pack, r.batch.pack(i))
			r.pairs.addPack(ref.Epoch, ref.Pack, i)
		} else {
			r.batch.pack(i).Pad(0, r.set.EndOfText())
		}
	}
	return r.batch.Batch
}

// minFineTuneSteps is the length under which a fine-tune is likely a mistake.
const minFineTuneSteps = 20

// reportSteps logs what sharing saves, and warns of epochs that leave few steps.
func (r *Run) reportSteps(log func(string, ...any)) {
	set, s := r.Data.Train, r.Work.Train
	if set.SharesPrefixes() && r.Work.Data.SharePrefixes {
		log("data: shared prefixes save %.1f%% of the tokens; a step has about %.0f examples",
			100*float64(set.SavedTokens())/float64(set.Tokens()), float64(s.Batch)*float64(set.Documents())/float64(set.Packs()))
	} else if r.Work.Data.SharePrefixes {
		log("data: data.share_prefixes has no effect on plain text")
	}
	steps := s.StepsOver(set)
	if r.weights == nil || s.Steps > 0 || steps >= minFineTuneSteps {
		return
	}
	fix := fmt.Sprintf("set train.epochs to %d for at least %d steps", (minFineTuneSteps*s.Batch+set.Packs()-1)/set.Packs(), minFineTuneSteps)
	if s.Batch > r.Plan.Mesh.Size() {
		fix = "lower train.batch, or " + fix
	}
	log("warning: this fine-tune has only %s (%s of %s, in batches of %d), which may be too few to learn; %s",
		Number(steps, "step"), Number(s.Epochs, "epoch"), Number(set.Packs(), "sequence"), s.Batch, fix)
}
