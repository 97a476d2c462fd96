// Package runsize states a run's steps in examples and epochs, which is how other trainers count them.
package runsize

import (
	"fmt"
	"math"
	"strconv"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

// The units of Size.PerStep.
const (
	Example = "example"
	Pair    = "pair"
	Prompt  = "prompt"
	Token   = "token"
)

// Size is the length of a run. The zero value means that its data was not read.
type Size struct {
	Steps   int     `json:"steps"`
	PerStep float64 `json:"per_step"` // the mean
	Unit    string  `json:"unit"`
	Epochs  float64 `json:"epochs"`
	Warmup  int     `json:"warmup_steps"`
	Sampled bool    `json:"estimated,omitempty"` // from a sample of the data

	// Batch is train.batch if that alone sizes the steps, and otherwise 0.
	Batch int `json:"-"`
}

// String returns a line such as "939 steps of about 32 examples, 3 epochs, 94 warm-up steps".
func (s Size) String() string {
	steps, perStep := text.Count(s.Steps, "step"), text.Count(int(math.Round(s.PerStep)), s.Unit)
	if s.Sampled {
		steps = "an estimated " + steps
	}
	if s.PerStep != math.Round(s.PerStep) {
		perStep = "about " + perStep
	}
	warmup := "no warm-up"
	if s.Warmup > 0 {
		warmup = text.Count(s.Warmup, "warm-up step")
	}
	return fmt.Sprintf("%s of %s, %s, %s", steps, perStep, s.epochs(), warmup)
}

// epochs has two significant digits, or all those of a whole number.
func (s Size) epochs() string {
	n := math.Round(s.Epochs)
	if s.Epochs < 10 {
		n, _ = strconv.ParseFloat(fmt.Sprintf("%.2g", s.Epochs), 64)
	}
	if n == 1 {
		return "1 epoch"
	}
	return strconv.FormatFloat(n, 'f', -1, 64) + " epochs"
}

// PackingNote returns advice if the user seems to have meant train.batch as examples, although it counts packed
// sequences: a batch of 32 may hold 1,000 examples. Otherwise it returns "".
func (s Size) PackingNote() string {
	const manyExamples, fewSteps, manyEpochs = 100, 100, 10
	if s.Batch == 0 || s.Unit != Example && s.Unit != Pair || s.PerStep < max(manyExamples, 2*float64(s.Batch)) {
		return ""
	}
	effect := "only " + text.Count(s.Steps, "step")
	if s.Epochs > manyEpochs {
		effect = s.epochs()
	} else if s.Steps >= fewSteps {
		return ""
	}
	fix := "remove train.batch, and set train.examples_per_step and train.max_examples_per_step"
	if s.Unit == Pair {
		fix = "also set train.max_examples_per_step"
	}
	return fmt.Sprintf("train.batch counts packed sequences, so a step holds about %.0f %ss and the run has %s; for steps of %s, %s to %d",
		s.PerStep, s.Unit, effect, text.Count(s.Batch, s.Unit), fix, s.Batch)
}

// Schedule has the keys of train that divide a run into phases.
type Schedule struct {
	Warmup      int
	WarmupRatio float64
	DecaySteps  int
}

// WarmupSteps returns the warm-up of a run of that many steps. A ratio is rounded up, as in transformers.
func (s Schedule) WarmupSteps(steps int) int {
	if s.WarmupRatio > 0 {
		return int(math.Ceil(s.WarmupRatio * float64(steps)))
	}
	return s.Warmup
}

// Check rejects phases that are longer than a run whose epochs give that many steps.
func (s Schedule) Check(steps, epochs int) error {
	run := fmt.Sprintf("the run, whose epochs (train.epochs: %d) hold %s", epochs, text.Count(steps, "step"))
	switch warmup := s.WarmupSteps(steps); {
	case warmup+s.DecaySteps <= steps:
		return nil
	case warmup > steps:
		return fmt.Errorf("train.warmup: %d steps are longer than %s; lower it, or replace it with train.warmup_ratio", warmup, run)
	case warmup > 0:
		return fmt.Errorf("train.decay_steps: warm-up (%d) and decay (%d) are longer than %s; lower one of them", warmup, s.DecaySteps, run)
	}
	return fmt.Errorf("train.decay_steps: %d steps are longer than %s; lower it", s.DecaySteps, run)
}
