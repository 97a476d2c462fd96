package stepsize

import (
	"context"
	"fmt"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// limits is train.Settings.StepLimits for another batch.
func (r Run) limits(batch int) (sequences, examplesPerSequence int) {
	r.Config.Train.Batch = batch
	return r.Config.Train.StepLimits()
}

// perSequence returns the examples that each sequence of a batch should hold, for a step of wanted examples.
func (r Run) perSequence(wanted float64, batch int) float64 {
	sequences, limit := r.limits(batch)
	if limit == 0 {
		return wanted / float64(sequences)
	}
	return min(wanted/float64(sequences), float64(limit))
}

// enoughExamples is the share of the wanted examples that a step should keep.
const enoughExamples = 0.85

// batchWithinLimit returns batch, unless MaxKey divides so unevenly among its sequences that a step
// would be much too small, as 9 examples do among 5. It then returns the first multiple of unit, up to
// maxBatch, that holds enough or else the most.
func (r Run) batchWithinLimit(batch, unit, maxBatch int, wanted float64, longest packing) int {
	held := func(batch int) float64 {
		sequences, _ := r.limits(batch)
		return float64(sequences) * min(r.perSequence(wanted, batch), longest.examples)
	}
	for other := unit; other <= maxBatch && held(batch) < enoughExamples*wanted; other += unit {
		if held(other) > held(batch) {
			batch = other
		}
	}
	return batch
}

// withEnoughExamples returns s, unless its steps are much too small: a sequence of long examples holds fewer than
// its share of MaxKey, and no other may make up for that. It then tries the longest sequences, and a few more of them.
func (e *Examples) withEnoughExamples(ctx context.Context, r Run, s shape, unit int, wanted float64, longest packing) (shape, error) {
	best, most := s, 0.0
	for _, candidate := range []shape{s, {longest, s.batch}, {longest, s.batch + unit}, {longest, s.batch + 2*unit}} {
		sequences, limit := r.limits(candidate.batch)
		limited, err := e.packLimited(ctx, candidate.length, limit)
		if err != nil {
			return s, err
		}
		if examples := float64(sequences) * limited.examples; (1-tolerance)*examples > most {
			best, most = candidate, examples
		}
		if most >= enoughExamples*wanted {
			break
		}
	}
	return best, nil
}

// fewSteps is the share of the requested number of steps below which a choice gives its reason.
const fewSteps = 0.6

// explain returns Choice.Note for a shape whose steps have that many examples.
func (r Run) explain(s shape, examples float64) string {
	t := r.Config.Train
	if limit := t.MaxExamplesPerStep; limit > 0 && limit < t.ExamplesPerStep {
		return fmt.Sprintf("%s (%d) keeps the steps smaller than %s (%d); raise it too for larger ones", MaxKey, limit, Key, t.ExamplesPerStep)
	}
	if r.Omitted.Has(BatchKey) && t.MaxExamplesPerStep == t.ExamplesPerStep {
		return r.explainSmallSteps(s, examples)
	}
	if !r.Omitted.Has(BatchKey) || fewSteps*examples <= float64(t.ExamplesPerStep) {
		return ""
	}
	note := fmt.Sprintf("on %s, a step has about %.0f examples instead of %d, so the run has far fewer updates: ", text.Count(r.Config.Scaling.Workers, "rank"), examples, t.ExamplesPerStep)
	if s.examples < 1.5 {
		return note + fmt.Sprintf("each of its %d sequences needs an example. For more steps, use fewer ranks or a smaller train.micro_batch", s.batch)
	}
	return note + fmt.Sprintf("it fills %s of %d tokens, the minimum of %s. For more steps, set %s to %d, which leaves them partly empty and takes longer",
		text.Count(s.batch, "sequence"), s.length, LengthKey, MaxKey, (t.ExamplesPerStep+s.batch-1)/s.batch*s.batch)
}

// hasDefaultSize reports whether the step seems to be the one that init gives a small dataset, which is not meant to
// be exact. init writes MaxLengthKey, for which other trainers' recipes have no equivalent.
func (r Run) hasDefaultSize() bool {
	const smallest, largest = 8, 10
	size := r.Config.Train.ExamplesPerStep
	return !r.GivenSize && r.Config.Data.MaxSequenceLength > 0 && smallest <= size && size <= largest
}

// explainSmallSteps is explain for steps that were meant to have exactly MaxKey examples.
func (r Run) explainSmallSteps(s shape, examples float64) string {
	const maxExtraSteps, minMissing = 1.15, 1.5
	wanted, ranks := r.Config.Train.ExamplesPerStep, r.Config.Scaling.Workers
	sequences, limit := r.limits(s.batch)
	var reason string
	switch {
	case r.hasDefaultSize():
		return ""
	case s.examples*float64(s.packs) < 2*float64(wanted): // the dataset is about one step
		return ""
	case wanted%ranks != 0 && sequences*limit < wanted:
		reason = "which does not divide among the ranks"
	case max(maxExtraSteps*examples, examples+minMissing) < float64(wanted):
		reason = "because they pack unevenly into its " + text.Count(sequences, "sequence")
	default:
		return ""
	}
	return fmt.Sprintf("on %s, a step has about %.0f examples instead of %d, %s; for exactly %[3]d, set %[5]s to %[3]d too, which gives each example a sequence and can take longer",
		text.Count(ranks, "rank"), examples, wanted, reason, BatchKey)
}

// EmptySequencesWarning returns a warning if MaxKey leaves sequences of the batch without an example, or "".
func EmptySequencesWarning(cfg config.Config) string {
	sequences, _ := cfg.Train.StepLimits()
	if sequences == cfg.Train.Batch {
		return ""
	}
	idle := ""
	if ranks := cfg.Scaling.Workers; sequences < ranks {
		idle = fmt.Sprintf(", fewer than the %d ranks", ranks)
	}
	return fmt.Sprintf("%s leaves examples for only %d of the batch's %d sequences%s; set it to %[3]d for larger and fewer steps", MaxKey, sequences, cfg.Train.Batch, idle)
}

// MaxLengthWarning returns a warning if MaxLengthKey seems to be mistaken for the length of rows, or "".
func MaxLengthWarning(cfg config.Config) string {
	switch d := cfg.Data; {
	case d.MaxSequenceLength == 0 || cfg.GrowsSequences() || d.MaxSequenceLength == d.SequenceLength:
	case cfg.Train.ExamplesPerStep == 0:
		return fmt.Sprintf("%s has no effect without %s; remove it, and set the length with %s, which is %d", MaxLengthKey, Key, LengthKey, d.SequenceLength)
	case d.MaxSequenceLength < d.SequenceLength:
		return fmt.Sprintf("%s (%d) is below %s (%d), which decides; set both to the length that you want", MaxLengthKey, d.MaxSequenceLength, LengthKey, d.SequenceLength)
	}
	return ""
}
