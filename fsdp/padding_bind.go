package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/rowshape"
)

// A program is bound for its full shape. For another shape, the engine resizes one reusable copy of the
// operations, which a GPU launches one by one. Graphs for each shape would take memory outside the plan.

// sizedOps are the operations of a bound program that run in the shape of one part.
type sizedOps struct {
	indices []int // in program.ops; the slices below are parallel to it
	current rowshape.Shape

	full     []boundOp
	reusable []boundOp
	shifts   map[int][]device.Op // by rows: the operations of all shifts, in order
}

// findSizedOps fills b.sized. It follows batchLaunches.
func (b *program) findSizedOps(parts []stagedPart) {
	for i, part := range parts {
		sized := &b.sized[i]
		for index, o := range b.ops {
			if s := &b.plan.Steps[o.step]; s.sized && int(s.part) == i {
				sized.indices = append(sized.indices, index)
				sized.full = append(sized.full, o)
			}
		}
		sized.current = part.Full
		sized.shifts = map[int][]device.Op{}
		sized.reusable = cloneUnlisted(sized.full)
	}
}

// cloneUnlisted returns copies of ops that are launched one by one.
func cloneUnlisted(ops []boundOp) []boundOp {
	ops = slices.Clone(ops)
	for i := range ops {
		o := &ops[i]
		o.batched = false
		o.lists = nil
		if !o.collective {
			o.Op = device.Clone(o.Op)
		}
	}
	return ops
}

// resize makes a program run in the shapes of the staged batch. In a ring it is collective.
func (e *Engine) resize(prog *Program) error {
	b := e.bound[prog]
	if b == nil {
		return nil
	}
	for i := range e.layout.parts {
		part, sized := &e.layout.parts[i], &b.sized[i]
		if sized.current == part.shape {
			continue
		}
		ops, err := e.opsInShape(prog, sized, part)
		if err != nil {
			return fmt.Errorf("%s: %w", prog.Name, err)
		}
		for k, index := range sized.indices {
			b.ops[index] = ops[k]
		}
		sized.current = part.shape
	}
	return nil
}

// opsInShape returns the operations for a part's shape.
func (e *Engine) opsInShape(prog *Program, sized *sizedOps, part *stagedPart) ([]boundOp, error) {
	if part.shape == part.Full {
		return sized.full, nil
	}
	shifts, err := e.bindShifts(prog, sized, part)
	if err != nil {
		return nil, err
	}
	ops := sized.reusable
	for i := range ops {
		if ops[i].collective {
			ops[i].Op, shifts = shifts[0], shifts[1:]
		} else {
			rowshape.Resize(ops[i].Op, sized.full[i].Op, part.Full.Rows(), part.shape)
		}
	}
	return ops, nil
}

// bindShifts returns the operations of a part's shifts, which it binds when their size first occurs.
// That is the same micro-batch on all stages. A shift has equally many operations at every size.
func (e *Engine) bindShifts(prog *Program, sized *sizedOps, part *stagedPart) ([]device.Op, error) {
	shifts, ok := sized.shifts[part.shape.Rows()]
	if ok || !e.Plan.usesRing() {
		return shifts, nil
	}
	for _, o := range sized.full {
		if !o.collective || o.parts == 0 {
			continue
		}
		s := &prog.Steps[o.step]
		shift := rowshape.Resized(e.withAddresses(s.Op), part.Full.Rows(), part.shape).(collective.Op)
		ops, err := e.flight.bind(prog, o.step, shift, e.comm(shift, s.Axis))
		if err != nil {
			return nil, err
		}
		if len(ops) != o.parts {
			return nil, fmt.Errorf("the %s has %d operations for %d rows, and %d for all", collectiveName(shift), len(ops), part.shape.Rows(), o.parts)
		}
		shifts = append(shifts, ops...)
	}
	sized.shifts[part.shape.Rows()] = shifts
	return shifts, nil
}
