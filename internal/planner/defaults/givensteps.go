package defaults

import (
	"context"

	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/train/runsize"
)

// This file handles a step size or a warm-up that the user gives, as in a recipe from another trainer.

// shapesSteps reports whether --set has a key that sizes the steps. Otherwise they are init's own choice, and get no note.
func (c *Chooser) shapesSteps() bool {
	return c.fixed[stepsize.Key] || c.fixed[stepsize.MaxKey] || c.fixed[stepsize.LengthKey] ||
		c.fixed["train.micro_batch"] || c.fixed["scaling.num_workers"]
}

// keepGivenStepSize writes train.batch if the run's own choice would leave steps clearly smaller than the
// train.examples_per_step of --set. More sequences give long examples more room, and one for each is exact.
func (c *Chooser) keepGivenStepSize(ctx context.Context, s survey) error {
	const enough = 0.9
	wanted, workers := c.cfg.Train.ExamplesPerStep, c.cfg.Scaling.Workers
	if !c.fixed[stepsize.Key] || c.fixed[stepsize.BatchKey] || c.cfg.Train.MaxExamplesPerStep != wanted || s.trained < 2*wanted {
		return nil
	}
	if c.fixed[stepsize.MaxKey] && c.fixed[stepsize.MaxLengthKey] { // as in a file from init, whose size is approximate
		return nil
	}
	unit, batch := roundUp(DefaultGPUs, workers), 0
	for _, ranks := range c.previewedRanks() {
		for batch < wanted {
			choice, err := c.derive(ctx, wanted, ranks, c.omittedStepKeys())
			if err != nil {
				return err
			}
			if choice.Examples >= enough*float64(wanted) {
				break
			}
			batch = nextDivisor(wanted, batch, unit)
			c.set(stepsize.BatchKey, batch, "sequences; fewer would not hold a step's %d examples", wanted)
		}
	}
	return nil
}

// nextDivisor returns the first divisor of n among after+unit, after+2·unit and so on, or else n.
func nextDivisor(n, after, unit int) int {
	for d := after + unit; d < n; d += unit {
		if n%d == 0 {
			return d
		}
	}
	return n
}

// fitPairs measures the steps of preference pairs under the limits of t, and returns their sequence length. It
// shortens one that init chose for more pairs than the limit of --set allows.
func (c *Chooser) fitPairs(t train.Settings, length int) int {
	v := &c.Volume
	v.Lengths = autoplan.SampleLengths(c.Data, t)
	v.MeanContext = autoplan.MeanContext(c.Data.Train)
	sufficient := v.SufficientLength(t)
	if c.fixed[stepsize.LengthKey] || !c.fixed[stepsize.MaxKey] || sufficient == 0 || sufficient >= length {
		return length
	}
	c.set(stepsize.LengthKey, sufficient, "holds a sequence's share of a step's pairs")
	v.Lengths = v.Lengths.WithSeqLen(sufficient)
	v.MeanContext *= float64(length) / float64(sufficient) // it counts the padding
	return sufficient
}

// notePacking says if the train.batch of --set seems to count examples.
func (c *Chooser) notePacking(s survey, steps int, examples float64) {
	size := runsize.Size{Steps: steps, PerStep: examples, Unit: runsize.Example, Batch: c.cfg.Train.Batch}
	size.Epochs = float64(steps) * examples / float64(s.trained)
	if s.pairs {
		size.Unit = runsize.Pair
	}
	if note := size.PackingNote(); note != "" && c.reasons[stepsize.BatchKey] == SetReason && c.cfg.Train.MaxExamplesPerStep == 0 {
		c.Notes = append(c.Notes, note)
	}
}
