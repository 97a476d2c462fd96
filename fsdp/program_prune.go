package fsdp

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// prune is dead-code elimination for a backward pass: it removes steps whose
// outputs are activations that no later step reads. Examples are the gradient of the first
// adapter's input, and the recomputed input of a projection that has no adapter.
func (p *Plan) prune(prog *Program) {
	read, used := make([]bool, len(p.Buffers)+1), make([]bool, len(p.Buffers)+1)
	var operands []device.Operand
	var orphans []device.Buf
	for i := range slices.Backward(prog.Steps) {
		s := &prog.Steps[i]
		operands = device.AppendOperands(operands[:0], s.Op)
		needed := s.Cut == shiftCut || s.Cut == deepstackCut // the other stages wait for it
		for _, o := range operands {
			switch {
			case o.Access&device.Write == 0 || o.Scratch:
			case read[o.T.Buf] || p.Buffers[o.T.Buf-1].Kind != Activations:
				needed = true
			case !p.sketch: // only the verifier needs them
				s.unused = append(s.unused, o.Name)
			}
		}
		for _, o := range operands {
			if needed {
				used[o.T.Buf], read[o.T.Buf] = true, read[o.T.Buf] || o.Access&device.Read != 0
			} else {
				orphans = append(orphans, o.T.Buf)
			}
		}
		if !needed {
			s.Op = nil
		}
	}
	prog.Steps = slices.DeleteFunc(prog.Steps, func(s Step) bool { return s.Op == nil })
	for _, buf := range orphans {
		if b := &p.Buffers[buf-1]; !used[buf] && b.Kind == Activations {
			b.Bytes = 0
		}
	}
}
