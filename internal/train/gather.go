package train

import (
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/train/roles"
)

// gatherer collects the ranks' shards of the trained weights, one unit at a time.
type gatherer struct {
	engine  *fsdp.Engine
	barrier func() error
	tick    func() // reports progress
}

// unit gathers a unit's weights once all ranks are there.
func (g gatherer) unit(index int) error {
	if err := g.barrier(); err != nil {
		return err
	}
	return g.engine.Whole(index)
}

// exportedUnits returns the units in the order in which weights gathers them. One may occur twice,
// because a pipeline stores the final norm with the last block.
func (g gatherer) exportedUnits() (units []int) {
	unitOf := map[string]int{}
	for u, x := range g.engine.Plan.Units {
		for _, slot := range x.Slots {
			unitOf[slot.Name] = u
		}
	}
	for _, p := range roles.Trained(&g.engine.Plan.Options) {
		units = append(units, unitOf[p.Name])
	}
	return slices.Compact(units)
}

// weights returns what gives an export the trained parameters, in the model's order.
func (g gatherer) weights() func(param string, first int, dst []float32) error {
	gathered := -1
	return func(param string, first int, dst []float32) error {
		for u, x := range g.engine.Plan.Units {
			for _, slot := range x.Slots {
				if slot.Name != param {
					continue
				}
				if u != gathered {
					if err := g.unit(u); err != nil {
						return err
					}
					gathered = u
				}
				g.tick()
				return g.engine.ReadWhole(slot.Off+first, dst)
			}
		}
		panic("train: no parameter " + param)
	}
}

// adapter returns the adapter on the ranks that pass true, and no tensors on the others. It is collective.
func (g gatherer) adapter(receive bool) (peft.Tensors, error) {
	tensors := peft.Tensors{}
	for u, unit := range g.engine.Plan.Units {
		if !unit.Trained() || g.engine.Plan.Trains(unit.Slots[0].Name) { // the model's own parameters are streamed
			continue
		}
		if err := g.unit(u); err != nil {
			return nil, err
		}
		if !receive {
			continue
		}
		for _, slot := range unit.Slots {
			tensors[slot.Name] = make([]float32, slot.Len())
			g.tick()
			if err := g.engine.ReadWhole(slot.Off, tensors[slot.Name]); err != nil {
				return nil, err
			}
		}
	}
	return tensors, nil
}
