package fsdp

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// A shift sends what a block has just computed, and the next block needs what it brings. Two kinds
// of other work can run meanwhile: the block's weight gradients, and with Overlap the other half of
// the micro-batch.

// halvesCut labels the copies of halve and join.
const halvesCut = "halves"

// halves returns the parts in which a micro-batch goes round the ring, as ranges of its sequences.
// There is only one without Overlap, or if it has one sequence.
func (o *Options) halves() []extent {
	if !o.Overlap || o.Seqs < 2 {
		return []extent{{0, o.Seqs}}
	}
	return []extent{{0, o.Seqs / 2}, {o.Seqs / 2, o.Seqs}}
}

// inHalf returns a half's part of t, which has equally many elements for each sequence or is absent.
func (o *Options) inHalf(t device.Tensor, half int) device.Tensor {
	e, n := o.halves()[half], t.Len/int64(o.Seqs)
	return t.Slice(int64(e.from)*n, int64(e.len())*n)
}

// halfDecoder returns the decoder of a half's blocks.
func (p *Plan) halfDecoder(half int) *model.Decoder {
	return p.decoder(p.halves()[half].len(), p.SeqLen)
}

// halve returns x's halves, each in a buffer of its own.
func (r ringBuilder) halve(x device.Tensor) (halves []device.Tensor) {
	if len(r.plan.halves()) == 1 {
		return []device.Tensor{x}
	}
	for half := range r.plan.halves() {
		src := r.plan.inHalf(x, half)
		halves = append(halves, r.Value("half", x.Type, int(src.Len)))
		r.copyOrCastAs(halvesCut, halves[half], src)
	}
	return halves
}

// join is the inverse of halve. With onlyFilled, it copies only the rows on which the blocks run.
func (r ringBuilder) join(halves []device.Tensor, onlyFilled bool) device.Tensor {
	if len(halves) == 1 {
		return halves[0]
	}
	x := r.Value("both halves", halves[0].Type, int(halves[0].Len+halves[1].Len))
	for half, src := range halves {
		emitCopy := func() { r.copyOrCastAs(halvesCut, r.plan.inHalf(x, half), src) }
		if onlyFilled {
			r.onFilledRows(half, emitCopy)
		} else {
			emitCopy()
		}
	}
	return x
}

// deferWeightGradients takes the weight gradients out of the block's backward pass that was just
// emitted, unless a later step of it overwrites their inputs. emit appends them again.
func (r ringBuilder) deferWeightGradients() (emit func()) {
	body := &r.segments[len(r.segments)-1].body
	var deferred []Step
	var written []device.Buf
	var operands []device.Operand
	for i, s := range slices.Backward(*body) {
		operands = device.AppendOperands(operands[:0], s.Op)
		overwritten := func(o device.Operand) bool { return o.Access == device.Read && slices.Contains(written, o.T.Buf) }
		if isWeightGradient(s.Op) && !slices.ContainsFunc(operands, overwritten) {
			deferred, *body = append(deferred, s), slices.Delete(*body, i, i+1)
			continue
		}
		for _, o := range operands {
			if o.Access&device.Write != 0 {
				written = append(written, o.T.Buf)
			}
		}
	}
	slices.Reverse(deferred)
	return func() { *body = append(*body, deferred...) }
}

// isWeightGradient reports whether op writes only the gradient of a linear layer's parameter.
func isWeightGradient(op device.Op) bool {
	switch op := op.(type) {
	case *device.MatMul:
		return op.TransA
	case *device.GroupedMatMul:
		return op.TransA
	case *device.BiasBackward:
		return true
	}
	return false
}

// lingerInShifts is Plan.linger for a ring. A shift's buffers keep their memory until the next shift,
// so that the work in between does not wait to reuse it.
func lingerInShifts(prog *Program) []int {
	until, next := make([]int, len(prog.Steps)), len(prog.Steps)
	for i := len(prog.Steps) - 1; i >= 0; i-- {
		until[i] = i
		if prog.Steps[i].Cut == shiftCut {
			until[i], next = next-1, i
		}
	}
	return until
}
