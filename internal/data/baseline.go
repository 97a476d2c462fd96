package data

import (
	"context"
	"math"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// trigram is a model of each byte given the two before it: the yardstick that a
// trained model has to beat.
type trigram struct {
	counts []uint32 // of byte c after a and b, at a<<16 | b<<8 | c
	totals []uint64 // of the pairs a, b as what goes before, at a<<8 | b
	pair   int      // the last two bytes
	bits   float64
	scored int64
}

func newTrigram() *trigram {
	return &trigram{counts: make([]uint32, 1<<24), totals: make([]uint64, 1<<16)}
}

// smoothing is added to the count of each of the 256 bytes.
const smoothing = 0.1

// TrigramBitsPerByte fits a byte trigram model to the training text and scores
// it on the bytes of the held-out targets (see Dataset.TargetBytes). It reads all
// tokens, and returns NaN if nothing is held out.
func (d *Data) TrigramBitsPerByte(ctx context.Context) (float64, error) {
	t := newTrigram()
	if err := t.feed(ctx, d.Train, t.count); err != nil {
		return 0, err
	}
	err := t.feed(ctx, d.HeldOut, t.score)
	return t.bits / float64(t.scored), err
}

// feed passes the text of set to use. Each document starts after two zero bytes.
func (t *trigram) feed(ctx context.Context, set *pack.Dataset, use func(text []byte, target bool)) error {
	tokens := 0
	visit := func(text []byte, target bool) {
		if tokens++; tokens%(1<<16) == 0 {
			progress.Tick(ctx)
		}
		use(text, target)
	}
	for doc := range set.Entries() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		t.pair = 0
		set.Decode(doc, visit)
	}
	return nil
}

// count adds text to the counts, which saturate.
func (t *trigram) count(text []byte, _ bool) {
	for _, c := range text {
		at := t.pair<<8 | int(c)
		if t.counts[at] != math.MaxUint32 {
			t.counts[at]++
			t.totals[t.pair]++
		}
		t.pair = at & 0xffff
	}
}

// score adds −log2((count + 0.1) / (total + 0.1·256)) for each byte of a target.
func (t *trigram) score(text []byte, target bool) {
	for _, c := range text {
		at := t.pair<<8 | int(c)
		if target {
			t.bits -= math.Log2((float64(t.counts[at]) + smoothing) / (float64(t.totals[t.pair]) + 256*smoothing))
			t.scored++
		}
		t.pair = at & 0xffff
	}
}
