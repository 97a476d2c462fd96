package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// With Images.KeepBytes, a micro-batch's images leave what their backward pass reads in towerPlan.kept, one after
// the other. If only the mergers train, that is their inputs. Images for which there is no room are recomputed.
//
// The programs are planned and verified for the start of that buffer. The engine moves their operands to each image's offset.

// keptPass has the programs of a towerPass for an image whose activations are kept.
type keptPass struct {
	forward, backward Program
	values            []span // what forward leaves to backward, as offsets in towerPlan.kept
	bytes             int64  // of all values, aligned
}

func (k *keptPass) has(prog *Program) bool { return prog == &k.forward || prog == &k.backward }

func (p *Plan) keepsImages() bool { return !p.tower.kept.Absent() }

// keptTowerPrograms emits each size's keptPass, if Images.KeepBytes holds the largest.
func (p *Plan) keptTowerPrograms() {
	if p.Images.KeepBytes <= 0 {
		return
	}
	t := &p.tower
	buffer := p.keep("kept activations of the vision encoder", VisionActivations, device.F32, 0)
	var e towerBuilder
	for i := range t.passes {
		k := p.emitKeptPass(&e, &t.passes[i])
		p.moveSharedValues(&k, buffer.Buf)
		if k.bytes > p.Images.KeepBytes { // the first pass is the largest
			p.Buffers = p.Buffers[:buffer.Buf-1]
			return
		}
		t.passes[i].kept = k
	}
	largest := &t.passes[0]
	tokens := max(p.Seqs*p.SeqLen, largest.tokens)
	buffer.Len = min(largest.kept.bytes*int64(tokens)/int64(largest.tokens), p.Images.KeepBytes) / buffer.Type.Size()
	p.Buffers[buffer.Buf-1].Bytes = buffer.Bytes()
	t.kept = buffer
}

// emitKeptPass emits both passes as one program, so that pruning sees what the second needs, and then splits it.
func (p *Plan) emitKeptPass(e *towerBuilder, pass *towerPass) keptPass {
	t := &p.tower
	var firstOfBackward device.Op // an upload, which is never pruned
	both := p.program("", func(b *builder) {
		b.prunes = true
		e.begin(b, pass)
		backward := t.ForwardForBackward(e, pass.in, firstRows(t.encoded, pass.tokens, p.Model.Hidden))
		n := len(b.prog.Steps)
		e.uploadInputs(pass)
		firstOfBackward = b.prog.Steps[n].Op
		backward(firstRows(t.imageGradients, pass.tokens, p.Model.Hidden))
	})
	n := slices.IndexFunc(both.Steps, func(s Step) bool { return s.Op == firstOfBackward })
	return keptPass{
		forward:  Program{Name: fmt.Sprintf("vision encoder, keeping activations (%d tokens)", pass.tokens), Steps: both.Steps[:n:n]},
		backward: Program{Name: fmt.Sprintf("vision encoder, backward from kept activations (%d tokens)", pass.tokens), Steps: both.Steps[n:]},
	}
}

// moveSharedValues moves the activations that both programs of k use into one buffer.
func (p *Plan) moveSharedValues(k *keptPass, to device.Buf) {
	forward, backward := p.activationOperands(&k.forward), p.activationOperands(&k.backward)
	sizes := map[device.Buf]int64{} // in this pass; the Buffers have the largest pass's
	for _, t := range forward {
		sizes[t.Buf] = max(sizes[t.Buf], t.Off+t.Bytes())
	}
	offsets := map[device.Buf]int64{}
	for _, t := range backward {
		if _, moved := offsets[t.Buf]; moved || sizes[t.Buf] == 0 {
			continue
		}
		offsets[t.Buf] = k.bytes
		k.values = append(k.values, span{k.bytes, k.bytes + sizes[t.Buf]})
		k.bytes += align(sizes[t.Buf])
		p.Buffers[t.Buf-1].Bytes = 0
	}
	for _, t := range slices.Concat(forward, backward) {
		if offset, moved := offsets[t.Buf]; moved {
			t.Buf = to
			t.Off += offset
		}
	}
}

func (p *Plan) activationOperands(prog *Program) (list []*device.Tensor) {
	for _, s := range prog.Steps {
		for _, o := range device.Operands(s.Op) {
			if p.Buffers[o.T.Buf-1].Kind == Activations {
				list = append(list, o.T)
			}
		}
	}
	return list
}

// keptSpans returns the kept activations that a program of the pass must write or read.
func (p *Plan) keptSpans(pass *towerPass, prog *Program) (spans []span) {
	if !pass.kept.has(prog) {
		return nil
	}
	start := p.span(p.tower.kept).from
	for _, v := range pass.kept.values {
		spans = append(spans, span{start + v.from, start + v.to})
	}
	return spans
}

// appendKeptOperands appends those of op's operands that are in towerPlan.kept.
func (p *Plan) appendKeptOperands(list []*device.Tensor, op device.Op) []*device.Tensor {
	if !p.keepsImages() {
		return list
	}
	for _, o := range device.Operands(op) {
		if o.T.Buf == p.tower.kept.Buf {
			list = append(list, o.T)
		}
	}
	return list
}

// forwardProgram returns the program that encodes an image, and reserves room for its activations if there is any.
func (e *Engine) forwardProgram(pass *towerPass, g imageGrid) *Program {
	s := &e.images
	if !e.Plan.keepsImages() || pass.kept.bytes > s.keptFree {
		return &pass.forward
	}
	offset := e.Plan.tower.kept.Bytes() - s.keptFree
	s.keptAt[g.first] = offset
	s.keptFree -= pass.kept.bytes
	return e.relocate(&pass.kept.forward, offset)
}

// backwardProgram returns the backward pass of an image of the last micro-batch.
func (e *Engine) backwardProgram(pass *towerPass, g imageGrid) *Program {
	if offset, kept := e.images.keptAt[g.first]; kept {
		return e.relocate(&pass.kept.backward, offset)
	}
	return &pass.backward
}

// relocate binds a program of a keptPass to an offset in towerPlan.kept, and returns it. It must not be running.
func (e *Engine) relocate(prog *Program, offset int64) *Program {
	for _, t := range e.bound[prog].kept {
		t.Addr = e.at(*t).Addr + device.Addr(offset)
	}
	return prog
}
