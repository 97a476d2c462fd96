package train

import (
	"cmp"
	"context"
	"math"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/optstep"
)

// Evaluation is what a model made of held-out text.
type Evaluation struct {
	Loss        float64 // nats per target or, with DPO, per pair
	Targets     int64
	BitsPerByte float64 // NaN where not all of the set was evaluated
	Rewards     Rewards
}

// Evaluate computes the loss of the first packs sequences of set, of all where
// packs is 0. The ranks of a run divide them and come to the same result; one
// that has none left goes on with masked ones. When ctx ends, of any rank, all
// return early with context.Canceled or ctx's error.
//
// Of preference pairs, the loss is that of the chosen answers' tokens. There is no
// reference model here, so the rewards are the log-probabilities; see Run.Evaluate.
func Evaluate(ctx context.Context, e *fsdp.Engine, set *data.Dataset, packs int) (Evaluation, error) {
	packs = firstPacks(set, packs)
	if set.HasPairs() {
		l := newPairLoss(DPO{Beta: 1}, set, nil)
		ev, err := l.evaluate(ctx, e, packs)
		ev.Loss = -l.Sums[optstep.ChosenLogProb] / float64(max(ev.Targets, 1))
		return ev, err
	}
	var sum float64
	var targets int64
	for pack := range packs {
		targets += int64(set.Valid(0, pack))
	}
	err := forward(ctx, e, set, packs, nil, func(int) { sum += optstep.Total(e.Losses()) })
	if err == nil {
		sum, err = e.Total(sum)
	}
	if err != nil {
		return Evaluation{}, err
	}
	return Evaluation{Loss: sum / float64(targets), Targets: targets, BitsPerByte: bitsPerByte(sum, set, packs)}, nil
}

// firstPacks resolves a number of packs to evaluate, where 0 means all.
func firstPacks(set *data.Dataset, packs int) int {
	return min(cmp.Or(packs, set.Packs()), set.Packs())
}

// bitsPerByte converts the summed loss of some packs. It is NaN unless they are all of set.
func bitsPerByte(nats float64, set *data.Dataset, packs int) float64 {
	if packs < set.Packs() {
		return math.NaN()
	}
	return nats / math.Ln2 / float64(set.TargetBytes())
}

// forward runs the forward pass on this rank's share of the first packs of epoch 0. After each
// micro-batch it calls visit with the number of packs that all ranks ran. pairs, unless it is
// nil, then holds the micro-batch's preference pairs.
func forward(ctx context.Context, e *fsdp.Engine, set *data.Dataset, packs int, pairs *pairLoss, visit func(packs int)) error {
	b, err := newBatchOf(set, e.Plan)
	if err != nil {
		return err
	}
	stride := e.Plan.Mesh.Size() * e.Plan.Seqs
	for begin := 0; begin < packs; begin += stride {
		if stop, err := wished(ctx, e); err != nil || stop {
			return stopped(ctx, err)
		}
		pairs.beginBatch()
		at := begin + e.Plan.Rank*e.Plan.Seqs
		for i := range e.Plan.Seqs {
			if at+i < packs {
				set.Read(0, at+i, b.pack(i))
				pairs.addPack(0, at+i, i)
			} else {
				b.pack(i).Pad(0, set.EndOfText())
			}
		}
		if err := e.Evaluate(b.Batch); err != nil {
			return err
		}
		visit(min(stride, packs-begin))
	}
	return nil
}

// wished says whether ctx has ended, of any rank. All ranks call it alike and hear
// the same, so that none waits for one that has left.
func wished(ctx context.Context, e *fsdp.Engine) (bool, error) {
	wish := 0.0
	if ctx.Err() != nil {
		wish = 1
	}
	wishes, err := e.Total(wish)
	return wishes > 0, err
}

// stopped is the error of what ended because of an error, or else of a wish.
func stopped(ctx context.Context, err error) error { return cmp.Or(err, ctx.Err(), context.Canceled) }
