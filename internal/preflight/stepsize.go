package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// A Deriver derives the keys that train.examples_per_step leaves to a run. A choice without
// values means that the data is not available.
type Deriver func(context.Context, autoplan.Problem, stepsize.Keys) (stepsize.Choice, error)

// chooseDefaults gives the omitted keys their values if this machine can read the data, and stand-ins otherwise.
func (r *Report) chooseDefaults(ctx context.Context) (err error) {
	if !r.open.HasChoices() {
		return nil
	}
	ctx, found := r.findData(ctx)
	if found {
		r.defaults, err = r.open.Choose(ctx, *r.cfg, r.local, nil)
	}
	lacksProcessor := r.source.Dir == "" && r.source.Config.Packaging().Vision // a built-in shape cannot read images
	switch {
	case !found || isUnavailable(err) || err != nil && lacksProcessor:
		*r.cfg, r.local = r.cfg.Assume(r.open.Defaults), r.local.Assume(r.open.Defaults)
	case err != nil:
		return err
	default:
		*r.cfg, r.open = r.open.WithDefaults(*r.cfg, r.defaults)
		r.local = r.local.With(r.defaults.Values)
	}
	r.written = *r.cfg
	return nil
}

// isUnavailable reports whether the data could not be read here. A plan needs only the architecture,
// and the run may be for another machine.
func isUnavailable(err error) bool {
	return errors.Is(err, stepsize.ErrNoTokenizer) || errors.As(err, new(*fs.PathError))
}

// deriveSettings puts the run's choice into the configuration. It follows setTarget.
func (r *Report) deriveSettings(ctx context.Context, choose Deriver) error {
	derived, err := derive.Settings(derive.Request{
		Config: *r.cfg, Open: r.open, GPU: r.device.GPUs != nil, Saved: r.resumed.Settings,
		Choose: func(cfg config.Config, omitted stepsize.Keys) (stepsize.Choice, error) {
			p := r.problem
			p.Config = cfg
			return choose(ctx, p, omitted)
		},
	})
	if err != nil {
		return err
	}
	*r.cfg, r.derived, r.kept = derived.Config, derived.Choice, derived.Kept
	derived.Values.Set(&r.local)
	r.local.Train.DropsLastBatch = r.cfg.Train.DropsLastBatch
	r.problem.MeanContext = cmp.Or(r.derived.MeanContext, r.problem.Volume().MeanContext)
	r.problem.Lengths = r.problem.Volume().Lengths
	r.problem.UseLengths(r.derived.Lengths, r.derived.Steps > 0)
	return nil
}

// deriveFromFiles is the Deriver for data that this machine can read.
func (r *Report) deriveFromFiles(ctx context.Context, p autoplan.Problem, omitted stepsize.Keys) (stepsize.Choice, error) {
	ctx, found := r.findData(ctx)
	local := r.local
	if !local.Data.Random() && !found {
		return stepsize.Choice{}, nil
	}
	choice, err := stepsize.Read(ctx, p, omitted, local, nil)
	if isUnavailable(err) {
		return stepsize.Choice{}, nil
	}
	return choice, err
}

// derivedValues returns the values of the omitted keys that are known, from the checkpoint or the data.
func (r *Report) derivedValues() stepsize.Values {
	values := stepsize.Values{}
	maps.Copy(values, r.defaults.Values)
	maps.Copy(values, r.derived.Values)
	maps.Copy(values, r.kept)
	return values
}

func (r *Report) writeDerived(w io.Writer) {
	if len(r.defaults.Values) > 0 {
		fmt.Fprintf(w, "the run derives %s\n", defaults.Describe(r.defaults.Values))
	} else if slices.Contains(r.open.Defaults, stepsize.LengthKey) {
		fmt.Fprintf(w, "the data was not read, so this plan assumes sequences of %d tokens; the run derives their length unless you set %s\n",
			r.cfg.Data.SequenceLength, stepsize.LengthKey)
	}
	if len(r.kept) > 0 {
		fmt.Fprintf(w, "examples_per_step keeps the checkpoint's %v\n", r.kept)
	}
	open := r.open.Omitted.Without(r.kept)
	switch {
	case r.derived.Values != nil:
		fmt.Fprintf(w, "examples_per_step chooses %v\n", r.derived)
	case open.Has(stepsize.BatchKey):
		fmt.Fprintln(w, "examples_per_step: the data was not read, so this is the largest possible step, with one example per sequence; the run derives its batch and schedule")
	case len(open) > 0:
		fmt.Fprintln(w, "examples_per_step: the data was not read; the run derives its schedule")
	}
	if note := r.derived.Note; note != "" {
		fmt.Fprintf(w, "note: %s\n", note)
	}
	if warning := stepsize.MaxLengthWarning(*r.cfg); warning != "" {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
	if warning := stepsize.EmptySequencesWarning(*r.cfg); warning != "" && (r.derived.Values != nil || !open.Has(stepsize.BatchKey)) {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
}
