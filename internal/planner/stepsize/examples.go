package stepsize

import (
	"context"
	"errors"
	"math"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/train"
)

// LengthUnit is the resolution of a chosen sequence length, in tokens.
const LengthUnit = 16

// ErrPlainText rejects train.examples_per_step for data without examples.
var ErrPlainText = errors.New(Key + ": the data has no chats or prompt/completion pairs; remove the key, and set train.batch and train.lr; or set data.whole_rows to count rows of text as examples")

// Examples measures how a dataset packs into sequences of any length.
type Examples struct {
	data     *data.Data
	scale    sample.Scale
	shortest packing
	packings map[packingKey]packing
}

// packingKey is a sequence length, and the most examples in a sequence or 0.
type packingKey struct{ length, limit int }

// packing is a dataset in sequences of one length.
type packing struct {
	length, packs, heldOutPacks int
	examples, targets           float64 // per sequence
	savedPerExample             float64 // tokens, by shared prefixes
	fill                        float64 // the share of positions that are not padding
	meanContext                 float64 // see autoplan.MeanContext
	sharesPrefixes              bool
}

// NewExamples measures d, which was opened with that sequence length and without MaxKey, and must stay open.
// If d is a sample, all counts are scaled up.
func NewExamples(d *data.Data, length int, scale sample.Scale) (*Examples, error) {
	if !d.Train.HasExamples() {
		return nil, ErrPlainText
	}
	e := &Examples{data: d, scale: scale}
	e.shortest = e.measure(d)
	e.packings = map[packingKey]packing{{length, 0}: e.shortest}
	return e, nil
}

func (e *Examples) measure(d *data.Data) packing {
	const sampledPacks = 1000
	set := d.Train
	// Plain text beside examples counts by its pieces, of which longer sequences have fewer.
	examples := float64(max(set.Documents(), e.data.Train.Documents()))
	sampled, targets := min(set.Packs(), sampledPacks), 0
	for pack := range sampled {
		targets += set.Valid(0, pack)
	}
	return packing{
		length: set.Length(), sharesPrefixes: set.SharesPrefixes(),
		packs: e.scale.Train.Times(set.Packs()), heldOutPacks: e.scale.HeldOut.Times(d.HeldOut.Packs()),
		examples: examples / float64(set.Packs()), targets: float64(targets) / float64(sampled),
		savedPerExample: float64(set.SavedTokens()) / examples,
		fill:            float64(set.Tokens()-set.SavedTokens()) / float64(set.Packs()*set.Length()),
		meanContext:     autoplan.MeanContext(set),
	}
}

func (e *Examples) pack(ctx context.Context, length int) (packing, error) {
	return e.packLimited(ctx, length, 0)
}

func (e *Examples) packLimited(ctx context.Context, length, limit int) (packing, error) {
	key := packingKey{length, limit}
	if p, ok := e.packings[key]; ok {
		return p, nil
	}
	d, err := e.data.Repack(ctx, length)
	if err != nil {
		return packing{}, err
	}
	if limit > 0 {
		d.Train.LimitExamples(limit)
	}
	e.packings[key] = e.measure(d)
	return e.packings[key], d.Close()
}

// SampleLengths is autoplan.SampleLengths for sequences of that length.
func (e *Examples) SampleLengths(ctx context.Context, length int, s train.Settings) (*predict.Lengths, error) {
	d, err := e.data.Repack(ctx, length)
	if err != nil {
		return nil, err
	}
	if _, limit := s.StepLimits(); limit > 0 {
		d.Train.LimitExamples(limit)
	}
	lengths := autoplan.SampleLengths(d, s)
	return lengths, d.Close()
}

// usualLength is a length at which a micro-batch of one sequence keeps a GPU busy, in tokens.
const usualLength = 1024

// MaxLength returns the value of MaxLengthKey beyond which sequences cost memory and save little: the largest of
// usualLength, the data's sequence length and four shared prefixes.
func (e *Examples) MaxLength(ctx context.Context, maxPositions int) (int, error) {
	const prefixesPerSequence = 4
	bounded := func(length int) int {
		return max(min(max(length, usualLength)/LengthUnit*LengthUnit, maxPositions), e.shortest.length)
	}
	p, err := e.pack(ctx, bounded(2*e.shortest.length)) // holds two examples, so it reveals their prefix
	return bounded(int(prefixesPerSequence * p.savedPerExample)), err
}

// longest returns the packing at the greatest length that r may choose.
func (e *Examples) longest(ctx context.Context, r Run) (_ packing, err error) {
	length := r.Config.Data.MaxSequenceLength
	if length == 0 {
		if length, err = e.MaxLength(ctx, r.Model.MaxPositions); err != nil {
			return packing{}, err
		}
	}
	return e.pack(ctx, max(min(length, r.Model.MaxPositions), e.shortest.length))
}

// tolerance is the relative difference in examples, padding or time that is not worth another sequence or search.
const tolerance = 0.03

// nearest returns the packing, up to long, whose sequences hold closest to this many examples.
func (e *Examples) nearest(ctx context.Context, examples float64, long packing) (packing, error) {
	// A range of lengths may give the same number of sequences, and the shortest has the least
	// padding. With many sequences packing takes time, so a close and full one is enough.
	const manyPacks = 200
	short := e.shortest
	total := long.examples * float64(long.packs)
	wanted := max(int(math.Round(total/examples)), long.packs)
	miss := func(p packing) float64 { return math.Abs(math.Log(p.examples / examples)) }
	// Interpolation usually ends the search at once. Bisecting in every other round bounds it.
	for round := 0; short.examples < examples && long.length-short.length > LengthUnit; round++ {
		for _, p := range []packing{long, short} {
			if wanted >= manyPacks && miss(p) < tolerance && p.fill > 1-tolerance {
				return p, nil
			}
		}
		share := 0.5
		if round%2 == 0 && long.examples > examples {
			share = (examples - short.examples) / (long.examples - short.examples)
		}
		units := int(math.Round((float64(short.length) + share*float64(long.length-short.length)) / LengthUnit))
		p, err := e.pack(ctx, LengthUnit*min(max(units, short.length/LengthUnit+1), (long.length-1)/LengthUnit))
		if err != nil {
			return p, err
		}
		if p.packs <= wanted {
			long = p
		} else {
			short = p
		}
	}
	switch {
	case miss(long) < miss(short):
		return long, nil
	case short == e.shortest:
		return short, nil
	}
	return e.nearest(ctx, short.examples, short)
}
