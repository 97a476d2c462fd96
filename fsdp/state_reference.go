package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
)

const referenceWeights Kind = "KL reference and swap space"

// referenceBuffers are a trained unit's host memory for Options.Reference.
type referenceBuffers struct {
	weights device.Tensor // like the master weights
	// The unit's own weights, while the reference takes their place. compute is empty without
	// weight deltas, since Refresh then derives it.
	master, compute device.Tensor
}

func (u *trainedUnit) addReference(p *Plan) {
	onHost := func(name string, like device.Tensor) device.Tensor {
		t := p.keep(u.Name+" "+name, referenceWeights, like.Type, int(like.Len))
		p.offload(true, t)
		return t
	}
	master := u.state(p, MasterWeights)
	u.reference.weights = onHost("reference", master)
	u.reference.master = onHost("swapped weights", master)
	if u.copies != 0 && p.deltaBits() > 0 {
		u.reference.compute = onHost("swapped compute weights", u.shard(p))
	}
}

// SaveReference makes this rank's master weights the reference of WithReference. It needs Options.Reference.
func (e *Engine) SaveReference() error {
	return e.copyUnits(func(u *trainedUnit, master device.Tensor) (src, dst device.Tensor) {
		return master, u.reference.weights
	})
}

// WithReference replaces the trainable weights by those of SaveReference while use runs, which must not train.
// Unless it fails, it then restores them bit for bit, except for Optimizer.Stochastic's rounding.
// It is collective; call it between steps.
func (e *Engine) WithReference(use func() error) error {
	if err := e.loadReference(); err != nil {
		return err
	}
	if err := use(); err != nil {
		return err
	}
	return e.unloadReference()
}

func (e *Engine) loadReference() error {
	if err := e.GatherWeights(); err != nil {
		return err
	}
	err := e.copyUnits(
		func(u *trainedUnit, master device.Tensor) (src, dst device.Tensor) { return master, u.reference.master },
		func(u *trainedUnit, _ device.Tensor) (src, dst device.Tensor) {
			return u.shard(e.Plan), u.reference.compute
		},
		func(u *trainedUnit, master device.Tensor) (src, dst device.Tensor) {
			return u.reference.weights, master
		},
	)
	if err != nil {
		return err
	}
	return e.Refresh()
}

func (e *Engine) unloadReference() error {
	err := e.copyUnits(func(u *trainedUnit, master device.Tensor) (src, dst device.Tensor) { return u.reference.master, master })
	if err != nil {
		return err
	}
	if err := e.Refresh(); err != nil {
		return err
	}
	return e.copyUnits(func(u *trainedUnit, _ device.Tensor) (src, dst device.Tensor) {
		return u.reference.compute, u.shard(e.Plan)
	})
}

// copyUnits makes the copies for each trained unit, in order, and waits for them. It skips empty tensors.
func (e *Engine) copyUnits(copies ...func(u *trainedUnit, master device.Tensor) (src, dst device.Tensor)) error {
	if !e.Plan.Reference || !e.Plan.Train {
		panic("fsdp: the reference needs a plan with Train and Reference")
	}
	for _, u := range e.Plan.trained {
		for _, operands := range copies {
			src, dst := operands(u, u.state(e.Plan, MasterWeights))
			if src.Len == 0 || dst.Len == 0 {
				continue
			}
			if err := e.move(e.at(src), e.at(dst)); err != nil {
				return fmt.Errorf("fsdp: swapping the reference of %s: %w", u.Name, err)
			}
		}
	}
	return nil
}
