package autoplan

import (
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/train/runsize"
)

// Schedule returns the phases of a run with these settings.
func Schedule(t train.Settings) runsize.Schedule {
	return runsize.Schedule{Warmup: t.Warmup, WarmupRatio: t.WarmupRatio, DecaySteps: t.DecaySteps}
}

// MeasureSize describes a run of that many steps. d was opened with t, and is a sample unless scale is zero.
func MeasureSize(t train.Settings, d *data.Data, scale sample.Scale, steps int) runsize.Size {
	s := runsize.Size{Steps: steps, Warmup: Schedule(t).WarmupSteps(steps), Sampled: scale.Sampled()}
	if d.Prompts != nil {
		s.Unit = runsize.Prompt
		s.PerStep = float64(t.GRPO.PromptsPerStep)
		s.Epochs = float64(t.GRPO.FreshSteps(steps)) * s.PerStep / float64(scale.Train.Times(len(d.Prompts.Train)))
		return s
	}
	set := d.Train
	if set.Packs() == 0 {
		return runsize.Size{}
	}
	sequences, limit := t.StepLimits()
	packs := scale.Train.Times(set.Packs())
	s.Epochs = float64(steps) * float64(sequences) / float64(packs)
	if t.Steps == 0 && (!t.DropsLastBatch || limit > 0 || set.SharesPrefixes()) { // the last step is padded
		s.Epochs = float64(t.Epochs)
		sequences = min(sequences, t.Epochs*packs)
	}
	if t.ExamplesPerStep == 0 && limit == 0 {
		s.Batch = t.Batch
	}
	s.PerStep = float64(sequences) * float64(set.Documents()) / float64(set.Packs())
	switch {
	case set.HasPairs():
		s.Unit = runsize.Pair
	case set.HasExamples():
		s.Unit = runsize.Example
	default:
		s.Unit = runsize.Token
		s.PerStep = float64(sequences * set.Length())
	}
	return s
}
