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

// NewReference keeps the range of each of an adapter's tensors that e owns.
func NewReference(e *fsdp.Engine, adapter map[string][]float32) Reference {
	r := Reference{}
	for _, p := range e.Plan.Trainable() {
		if first, n := e.Owned(p.Name); n > 0 {
			r[p.Name] = slices.Clone(adapter[p.Name][first:][:n])
		}
	}
	return r
}

// evaluate sets the Reference of each batch. It swaps the adapter for r, and restores it bit for bit. It is collective.
func (r Reference) evaluate(ctx context.Context, e *fsdp.Engine, batches []rollout.MicroBatch) error {
	if err := e.GatherWeights(); err != nil {
		return err
	}
	policy, err := r.read(e)
	if err == nil {
		err = r.load(e)
	}
	for i := 0; i < len(batches) && err == nil; i++ {
		progress.Tick(ctx)
		err = e.EvaluateAtTemperature(batches[i].Batch)
		batches[i].Reference = slices.Clone(e.Losses())
	}
	if err == nil {
		err = policy.load(e)
	}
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
