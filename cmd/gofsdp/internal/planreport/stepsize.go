package planreport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// A Deriver derives the keys that train.examples_per_step leaves to a run. A choice without
// values means that the data is not available.
type Deriver func(context.Context, autoplan.Problem, stepsize.Keys) (stepsize.Choice, error)

// deriveSettings puts the run's choice into the configuration. It follows setTarget.
func (r *Report) deriveSettings(ctx context.Context, choose Deriver) error {
	derived, err := derive.Settings(derive.Request{
		Config: *r.cfg, Open: r.open, GPU: r.device.GPUs != nil,
		Choose: func(cfg config.Config, omitted stepsize.Keys) (stepsize.Choice, error) {
			p := r.problem
			p.Config = cfg
			return choose(ctx, p, omitted)
		},
	})
	if err != nil {
		return err
	}
	*r.cfg, r.derived = derived.Config, derived.Choice
	derived.Values.Set(&r.local)
	return nil
}

// deriveFromFiles is the Deriver for data that is small and local.
func (r *Report) deriveFromFiles(ctx context.Context, p autoplan.Problem, omitted stepsize.Keys) (stepsize.Choice, error) {
	local := r.local
	if !local.Data.Random() && !findData(ctx, &local) {
		return stepsize.Choice{}, nil
	}
	choice, err := stepsize.Read(ctx, p, omitted, local, nil)
	// A plan needs only the architecture, and the run may be for another machine.
	if errors.Is(err, stepsize.ErrNoTokenizer) || errors.As(err, new(*fs.PathError)) {
		return stepsize.Choice{}, nil
	}
	return choice, err
}

func (r *Report) writeDerived(w io.Writer) {
	switch {
	case r.derived.Values != nil:
		fmt.Fprintf(w, "examples_per_step chooses %v\n", r.derived)
	case r.open.Omitted.Has(stepsize.BatchKey):
		fmt.Fprintln(w, "examples_per_step: the data was not read, so this is the largest possible step, with one example per sequence; the run derives its batch and schedule")
	case len(r.open.Omitted) > 0:
		fmt.Fprintln(w, "examples_per_step: the data was not read; the run derives its schedule")
	}
}
