package autoplan

import (
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/base/packed"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/train"
)

// FullEnough is the share of filled rows from which sequences are priced as full.
const FullEnough = 15.0 / 16

// SampleLengths returns the examples of a run's first steps on set, or nil if they are FullEnough.
func SampleLengths(set *data.Dataset, s train.Settings) *predict.Lengths {
	const maxSequences, maxExamples = 1024, 8192
	sequences, limit := s.StepLimits()
	if set.Packs() == 0 || !set.HasExamples() {
		return nil
	}
	sampler, err := data.NewSampler(set, sequences)
	if err != nil { // the run reports it
		return nil
	}
	l := &predict.Lengths{SeqLen: set.Length(), Compacted: limit > 0}
	source := packed.SourceOf(set)
	steps := max(min(set.Packs(), maxSequences)/sequences, 1)
	examples := 0
	for step := 0; step < steps && examples < maxExamples; step++ {
		var packs []packed.Sequence
		for _, ref := range sampler.Step(step) {
			pack := source.Pack(ref.Epoch, ref.Pack)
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
