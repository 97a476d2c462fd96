package autoplan

import (
	"cmp"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/packed"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/train"
)

// FullEnough is the share of filled rows from which sequences are priced as full.
const FullEnough = 15.0 / 16

// SampleLengths returns the examples of a run's first steps, or nil if they are FullEnough.
func SampleLengths(d *data.Data, s train.Settings) *predict.Lengths {
	const maxSequences, maxExamples = 1024, 8192
	set := d.Train
	sequences, limit := s.StepLimits()
	if set.Packs() == 0 || !set.HasExamples() {
		return nil
	}
	sampler, err := pack.NewSampler(set, sequences)
	if err != nil { // the run reports it
		return nil
	}
	l := &predict.Lengths{SeqLen: set.Length(), Compacted: limit > 0}
	steps := max(min(set.Packs(), maxSequences)/sequences, 1)
	examples := 0
	for step := 0; step < steps && examples < maxExamples; step++ {
		var packs []packed.Sequence
		for _, ref := range sampler.Step(step) {
			pack := set.PackExamples(ref.Epoch, ref.Pack)
			if d.Images.Len() > 0 {
				set.FindImages(pack)
			}
			packs = append(packs, pack)
			examples += len(pack)
		}
		l.Steps = append(l.Steps, packs)
	}
	if l.Fill() >= FullEnough {
		return nil
	}
	return l
}

// UseLengths makes the search rank plans by the lengths of the run's rows. derived are those that come with a
// choice for train.examples_per_step. Otherwise, only train.max_examples_per_step leaves sequences mostly empty,
// and strategy: auto then reads the Volume. gofsdp plan and the run both call it, so that they choose alike.
func (p *Problem) UseLengths(derived *predict.Lengths, isDerived bool) {
	lengths := derived
	if !isDerived && p.Config.Train.MaxExamplesPerStep > 0 && p.Free.Has(predict.Strategy) {
		lengths = p.Volume().Lengths
	}
	p.RankByLengths = lengths != nil
	p.Lengths = cmp.Or(lengths, p.Lengths)
}
