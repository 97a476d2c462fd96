package grpo

import (
	"context"
	"errors"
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
	master, err := r.read(e, fsdp.MasterWeights)
	compute := master
	if err == nil && slices.Contains(e.Plan.States(), fsdp.ComputeWeights) {
		compute, err = r.read(e, fsdp.ComputeWeights)
	}
	if err == nil {
		err = errors.Join(r.write(e), e.Refresh())
	}
	for i := 0; i < len(batches) && err == nil; i++ {
		progress.Tick(ctx)
		err = e.EvaluateAtTemperature(batches[i].Batch)
		batches[i].Reference = slices.Clone(e.Losses())
	}
	if err == nil {
		err = errors.Join(compute.write(e), e.Refresh(), master.write(e)) // see fsdp.ComputeWeights
	}
	if err != nil {
		return fmt.Errorf("evaluating the reference of the KL term: %w", err)
	}
	return nil
}

// read returns the engine's values in the ranges of r.
func (r Reference) read(e *fsdp.Engine, s fsdp.State) (Reference, error) {
	values := Reference{}
	for name := range r {
		first, n := e.Owned(name)
		values[name] = make([]float32, n)
		if err := e.ReadState(s, name, first, values[name]); err != nil {
			return nil, err
		}
	}
	return values, nil
}

// write makes r the master weights.
func (r Reference) write(e *fsdp.Engine) error {
	for name, values := range r {
		first, _ := e.Owned(name)
		if err := e.WriteState(fsdp.MasterWeights, name, first, values); err != nil {
			return err
		}
	}
	return nil
}
