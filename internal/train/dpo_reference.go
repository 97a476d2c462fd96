package train

import (
	"context"
	"errors"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// reference has the log-probabilities of preference pairs under the initial weights. A run
// without a reference pass has a nil one.
type reference struct {
	train, heldOut *pack.Dataset
	logProbs       []float32 // see Run.Reference
	ready          bool      // logProbs has been computed or restored
}

func newReference(d *data.Data) *reference {
	return &reference{train: d.Train, heldOut: d.HeldOut, logProbs: make([]float32, 2*(d.Train.Documents()+d.HeldOut.Documents()))}
}

// of returns the part of logProbs that belongs to the training or the held-out set.
func (ref *reference) of(set *pack.Dataset) []float32 {
	if ref == nil {
		return nil
	} else if set == ref.train {
		return ref.logProbs
	}
	return ref.logProbs[2*ref.train.Documents():]
}

// Reference returns the log-probabilities of the answers under the initial weights, which a
// checkpoint must keep: the chosen and the rejected answer's, for the training and then the
// held-out pairs. It is nil unless ComputeReference has run for DPO.
func (r *Run) Reference() []float32 {
	if r.reference == nil || !r.reference.ready {
		return nil
	}
	return r.reference.logProbs
}

// referenceInterval is the time between two progress lines of the reference pass.
const referenceInterval = 10 * time.Second

// ComputeReference runs the initial weights over all preference pairs, if the run's loss has a reference.
// In a resumed run, Start has loaded the result instead, except with Resume.NewPairs. It is
// collective; Train calls it unless the caller has. log receives the progress and may be nil.
func (r *Run) ComputeReference(ctx context.Context, log func(string, ...any)) error {
	if r.reference == nil || r.reference.ready {
		return nil
	}
	steps := newDealer(r.Work.Train, r.Data.Train, r.Engine.Plan)
	err := r.reference.compute(ctx, r.Engine, steps, r.Steps()*r.Work.Train.stepSequences(), orDiscard(log))
	if err != nil || r.Resume == nil {
		return err
	}
	return r.replaceInitialWeights()
}

// compute runs the engine's weights over all pairs. Training will read used sequences. It is collective.
// With a dealer, the training pairs run in its layouts, so that they round as in the first step.
func (ref *reference) compute(ctx context.Context, e *fsdp.Engine, steps *dealer, used int, log func(string, ...any)) error {
	train, heldOut := ref.train, ref.heldOut
	pairs := train.Documents() + heldOut.Documents()
	log("reference: computing the log-probabilities of %s with the initial weights", text.Count(pairs, "pair"))
	if used < train.Packs()/2 {
		log("reference: train.steps uses only %d of the %d training sequences; data.max_bytes limits the pairs, and so shortens this pass", used, train.Packs())
	}
	began, logged := time.Now(), time.Now()
	// Two sums for each pair, and then its count: the copies of a repeated pair have one index.
	sums := make([]float64, 3*pairs)
	done := 0
	all := train.Packs() + heldOut.Packs()
	counts := sums[2*pairs:]
	for i, set := range []*pack.Dataset{train, heldOut} {
		l, first := &dpoLoss{set: set}, i*train.Documents()
		visit := func(packs int) {
			for _, p := range l.pairs {
				for side, logProb := range pairLogProbs(p, e.Losses()) {
					sums[2*(first+p.Index)+side] += float64(logProb)
				}
				counts[first+p.Index]++
			}
			done += packs
			if progress.Due(logged.Add(referenceInterval)) && done < all {
				logged = time.Now()
				log("reference: %d%%  left %s", 100*done/all, short(time.Since(began).Seconds()*float64(all-done)/float64(done)))
			}
		}
		var err error
		if set == train && steps != nil {
			err = steps.forward(ctx, e, set, l, visit)
		} else {
			err = forward(ctx, e, set, firstPacks(set, 0), l, func(_ []pack.PackRef, packs int) { visit(packs) })
		}
		if err != nil {
			return err
		}
	}
	if err := e.Sum(sums); err != nil { // exact, since one rank has each copy of a pair
		return err
	}
	for i := range ref.logProbs {
		ref.logProbs[i] = float32(sums[i] / max(counts[i/2], 1))
	}
	log("reference: took %s", short(time.Since(began).Seconds()))
	ref.ready = true
	return nil
}

// restore loads the reference of a resumed run, whose weights are no longer the initial ones.
func (ref *reference) restore(from *Resume) error {
	if ref == nil || from.NewPairs {
		return nil
	}
	if from.ReadReference == nil {
		return errors.New("train.objective: dpo cannot resume without its reference log-probabilities; set Resume.ReadReference")
	}
	ref.ready = true
	return from.ReadReference(ref.logProbs)
}
