package autoplan

import (
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
	"github.com/gofsdp/gofsdp/internal/train"
)

// In other trainers, a recipe's length is only a limit. Here it sizes the plan's memory, so a copied one can force
// recomputation or small micro-batches. This file finds the length that the steps need.

// longestExample returns Volume.LongestExample.
func longestExample(cfg config.Config, d *data.Data) (longest int) {
	if !d.Train.HasExamples() || d.Stats.Truncated > 0 || cfg.Data.Replay > 0 || len(cfg.Train.Task.Path) > 0 {
		return 0
	}
	for _, set := range []*pack.Dataset{d.Train, d.HeldOut} {
		if set.Packs() > 0 {
			longest = max(longest, set.LongestExample())
		}
	}
	return longest
}

// SufficientLength returns a sequence length at which only train.max_examples_per_step limits a step, so that
// any greater one gives steps of the same number and size. It returns 0 if there is none, or it is unknown.
func (v Volume) SufficientLength(t train.Settings) int {
	const unit = 16
	if v.Sampled {
		return 0
	}
	_, perSequence := t.StepLimits()
	return (perSequence*v.LongestExample + unit - 1) / unit * unit
}

// ShorterLengthAdvice names the SufficientLength if its plan is clearly faster than current, or returns "".
// p.Config has its derived keys.
func (p Problem) ShorterLengthAdvice(current predict.Candidate) string {
	if p.Lengths == nil || !current.Fits {
		return ""
	}
	volume := p.Volume()
	configured, length := p.Config.Data.SequenceLength, volume.SufficientLength(p.Config.Train)
	if length == 0 || minSpeedup*float64(length) > float64(configured) {
		return ""
	}
	p.Config.Data.SequenceLength = length
	p.Lengths = p.Lengths.WithSeqLen(length)
	p.MeanContext *= float64(configured) / float64(length) // it counts the padding
	shorter, err := p.best()
	if err == nil {
		shorter, err = p.withKeptImages(shorter)
	}
	now, then := current.Prediction.Step, shorter.Prediction.Step
	if err != nil || !shorter.Fits || !p.isClearGain(now, then) {
		return ""
	}
	return fmt.Sprintf("data.sequence_length is %d, but the longest example has %d tokens; --set data.sequence_length=%d gives the same steps, "+
		"and is predicted to be %.2f times as fast on the hardware profile %s (%s per step instead of %s)",
		configured, volume.LongestExample, length, now/then, p.Hardware.Name, predict.FormatSeconds(then), predict.FormatSeconds(now))
}
