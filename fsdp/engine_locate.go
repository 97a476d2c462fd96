package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// Locate replays a micro-batch on a stream that inspects each result, such as one of
// device.NewNaNFinder, and returns the stream's error. It leaves the gradients invalid.
//
// If stream has a method BeginCollective(), Locate calls it before each collective.
func (e *Engine) Locate(b Batch, scale float32, first bool, stream device.Stream) error {
	if err := e.feedTraining(b, scale); err != nil {
		return err
	}
	prog := e.micro(first)
	if err := e.resize(prog); err != nil {
		return err
	}
	e.flight.replay(stream)
	if err := e.replay(prog, stream); err != nil {
		return err
	}
	return e.backwardImages(func(backward *Program) error {
		if err := e.queues[Computing].Sync(); err != nil {
			return err
		}
		return e.replay(backward, stream)
	})
}

// replay runs all of a program on one stream, and waits for it.
func (e *Engine) replay(prog *Program, stream device.Stream) error {
	counter, _ := stream.(interface{ BeginCollective() })
	for i := range e.bound[prog].ops {
		o := &e.bound[prog].ops[i]
		if o.in(e.bucket) == nil {
			continue
		}
		if o.awaitsWeights {
			if err := e.stageRowWeights(stream); err != nil {
				return fmt.Errorf("%s: %w", prog.Name, err)
			}
		}
		if o.parts > 0 {
			e.flight.rings[replays].launch(prog, o, e.bucket)
			if _, ok := prog.Steps[o.step].Op.(collective.Op); ok && counter != nil {
				counter.BeginCollective()
			}
		}
		stream.Launch(o.in(e.bucket))
	}
	if err := stream.Sync(); err != nil {
		return fmt.Errorf("%s: %w", prog.Name, err)
	}
	return nil
}

// Describe names an operand of a bound program's operation by program, unit, cut
// point and buffer, and returns "" where the operation is none of the engine's.
func (e *Engine) Describe(op device.Op, operand string) string {
	for _, b := range e.bound {
		for _, o := range b.ops {
			if o.Op != op && (op == nil || !slices.Contains(o.buckets, op)) {
				continue
			}
			s := b.plan.Steps[o.step]
			where := fmt.Sprintf("%s, %s, %s", b.plan.Name, e.Plan.Units[s.Unit].Name, s.Cut)
			for _, x := range device.Operands(s.Op) {
				if x.Name == operand {
					where += ", " + e.Plan.Buffers[x.T.Buf-1].Name
				}
			}
			return where
		}
	}
	return ""
}
