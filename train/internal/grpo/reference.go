package grpo

import (
	"context"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/train/internal/rollout"
)

// Reference is the model that the KL term compares with: this rank's part of each tensor of the initial adapter.
// The frozen base is the policy's own, so the reference needs no second model.
type Reference map[string][]float32

// NewReference keeps the range of each of an adapter's tensors that e owns. A missing tensor is zero.
func NewReference(e *fsdp.Engine, adapter map[string][]float32) Reference {
	r := Reference{}
	for _, p := range e.Plan.Trainable() {
		if first, n := e.Owned(p.Name); n > 0 {
			r[p.Name] = make([]float32, n)
			if values, ok := adapter[p.Name]; ok {
				copy(r[p.Name], values[first:])
			}
		}
	}
	return r
}

// Use swaps the engine's adapter for r while use runs. Unless that fails, it restores the adapter bit for bit. It is collective.
func (r Reference) Use(e *fsdp.Engine, use func() error) error {
	if err := e.GatherWeights(); err != nil {
		return err
	}
	policy, err := r.read(e)
	if err != nil {
		return err
	}
	if err := r.load(e); err != nil {
		return err
	}
	if err := use(); err != nil {
		return err
	}
	return policy.load(e)
}

// evaluate sets the Reference of each batch. It is collective.
func (r Reference) evaluate(ctx context.Context, e *fsdp.Engine, batches []rollout.MicroBatch) error {
	err := r.Use(e, func() error {
		for i := range batches {
			progress.Tick(ctx)
			if err := e.EvaluateAtTemperature(batches[i].Batch); err != nil {
				return err
			}
			batches[i].Reference = slices.Clone(e.Losses())
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("evaluating the reference of the KL term: %w", err)
	}
	return nil
}

// read returns the engine's values in the ranges of r.
func (r Reference) read(e *fsdp.Engine) (Reference, error) {
	values := Reference{}
	for name := range r {
		first, n := e.Owned(name)
		values[name] = make([]float32, n)
		if err := e.ReadOwned(name, first, values[name]); err != nil {
			return nil, err
		}
	}
	return values, nil
}

// load makes r the engine's adapter. It is collective.
func (r Reference) load(e *fsdp.Engine) error {
	for name, values := range r {
		first, _ := e.Owned(name)
		if err := e.WriteOwned(name, first, values); err != nil {
			return err
		}
	}
	return e.Refresh()
}
