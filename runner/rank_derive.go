package runner

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
	"github.com/gofsdp/gofsdp/internal/train"
)

// chooseDefaults gives the omitted keys the values that init would choose, in the rank's configuration and
// in work. Rank 0 reads the data for all ranks, and reports the values to the launcher.
func (r *registeredRank) chooseDefaults(ctx context.Context, work *train.Work) (derive.Open, error) {
	open := r.spec.Open
	if len(r.spec.Kept) > 0 && r.start.Attempt == 0 {
		r.printf("omitted keys keep the checkpoint's %s\n", defaults.Describe(r.spec.Kept))
	}
	if !open.HasChoices() {
		return open, nil
	}
	choice, err := r.broadcast("defaults", func() (defaults.Choice, error) {
		local, err := r.prefetch.localInputs(*r.cfg)
		if err != nil {
			return defaults.Choice{}, err
		}
		return open.Choose(ctx, *r.cfg, local, r.logf)
	})
	if err != nil {
		return open, err
	}
	if len(choice.Values) > 0 {
		r.printf("derived %s\n", defaults.Describe(choice.Values))
	}
	for _, note := range choice.Notes {
		r.printf("note: %s\n", note)
	}
	cfg, open := open.WithDefaults(*r.cfg, choice)
	r.cfg = &cfg
	chosen := config.Config{Data: work.Data, Train: work.Train}.With(choice.Values)
	work.Data, work.Train = chosen.Data, chosen.Train
	return open, r.send(event{Derived: derive.Values{Defaults: &choice}})
}

// deriveSettings fills in the omitted keys, the data types and the keys that train.examples_per_step leaves
// to the run, as chooseDefaults does. The result is zero if it did not size the steps from the data.
func (r *registeredRank) deriveSettings(ctx context.Context, work *train.Work, memory autoplan.Memory) (stepsize.Choice, error) {
	open, err := r.chooseDefaults(ctx, work)
	if err != nil {
		return stepsize.Choice{}, err
	}
	sizesSteps := r.cfg.Train.ExamplesPerStep > 0
	if sizesSteps && r.cfg.Train.MaxExamplesPerStep != r.cfg.Train.ExamplesPerStep &&
		r.spec.Open.Given[stepsize.Key].Name != "" && !open.Omitted.Has(stepsize.BatchKey) && !work.Resuming && r.start.Attempt == 0 {
		r.printf("note: train.batch is set, so train.examples_per_step does not size the steps\n")
	}
	derived, err := derive.Settings(derive.Request{
		Config: *r.cfg, Open: open, GPU: r.choice.GPUs != nil, Saved: r.spec.Resume.Settings,
		Choose: func(cfg config.Config, omitted stepsize.Keys) (stepsize.Choice, error) {
			var own stepsize.Choice
			choice, err := r.broadcast("step size", func() (_ stepsize.Choice, err error) {
				own, err = r.chooseStepSize(ctx, cfg, omitted, *work, memory)
				return own, err
			})
			choice.Lengths = own.Lengths
			return choice, err
		},
	})
	if len(derived.Kept) > 0 {
		r.printf("examples_per_step keeps the checkpoint's %v\n", derived.Kept)
	}
	if derived.Choice.Values != nil {
		r.printf("examples_per_step chose %v\n", derived.Choice)
	}
	if note := derived.Choice.Note; note != "" {
		r.printf("note: %s\n", note)
	}
	if !derived.Values.IsZero() { // also after an error, for the record of the failed run
		err = cmp.Or(err, r.send(event{Derived: derived.Values}))
	}
	if err != nil {
		return derived.Choice, err
	}
	r.cfg = &derived.Config
	work.Train, work.Data.SequenceLength = r.cfg.Train, r.cfg.Data.SequenceLength
	if warning := stepsize.MaxLengthWarning(*r.cfg); warning != "" {
		r.printf("warning: %s\n", warning)
	}
	if sizesSteps || r.cfg.Train.MaxExamplesPerStep > 0 {
		r.warnOfPaddedSteps()
	}
	return derived.Choice, nil
}

func (r *registeredRank) chooseStepSize(
	ctx context.Context, cfg config.Config, omitted stepsize.Keys, work train.Work, memory autoplan.Memory,
) (stepsize.Choice, error) {
	problem, err := r.newProblem(ctx, cfg, work, memory)
	if err != nil {
		return stepsize.Choice{}, err
	}
	local, err := r.prefetch.localInputs(cfg)
	if err != nil {
		return stepsize.Choice{}, err
	}
	return stepsize.Read(ctx, problem, omitted, local, r.logf)
}

func (r *rank) warnOfPaddedSteps() {
	if warning := stepsize.EmptySequencesWarning(*r.cfg); warning != "" {
		r.printf("warning: %s\n", warning)
	} else if batch, ranks := r.cfg.Train.Batch, r.start.World; batch%ranks != 0 && r.cfg.Train.ExamplesPerStep == 0 {
		r.printf("warning: a batch of %s does not divide among %d ranks, so each step is padded with empty ones; a multiple of %[2]d in train.batch uses all ranks fully\n",
			text.Count(batch, "sequence"), ranks)
	} else if batch%ranks != 0 {
		r.printf("warning: a batch of %s does not divide among %d ranks, so each step is padded with empty ones; a new run without train.batch uses all ranks fully\n",
			text.Count(batch, "sequence"), ranks)
	} else if micro := r.cfg.Train.MicroBatch; micro > 0 && batch/ranks%micro != 0 {
		r.printf("warning: train.micro_batch (%d) does not divide a rank's %s, so each step is padded with empty ones; set it to a divisor, or to 0\n",
			micro, text.Count(batch/ranks, "sequence"))
	}
}
