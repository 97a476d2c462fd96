package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// Transient buffers are the KV caches of Decoding.Transient and the weights of
// Decoding.GatherOnce. They last from one generation pass to the next, but lie in the tail
// of the local arena, above everything that generation uses. Other programs overwrite them.

// keepTransient adds a transient buffer.
func (p *Plan) keepTransient(name string, kind Kind, typ device.DType, n int) device.Tensor {
	t := p.keep(name, kind, typ, n)
	p.Buffers[t.Buf-1].transient = true
	return t
}

// gatherOnce emits the program that copies every unit's unsharded weights to transient
// buffers. It has no steps if the weights are already replicated in device memory.
func (p *Plan) gatherOnce(b *builder) {
	if !p.Decoding.GatherOnce || p.states[0].inPlace(p) {
		return
	}
	p.gen.weights = make([][]device.Tensor, len(p.Units))
	for u := range p.Model.Units() {
		b.enter(u)
		b.withSibling(u, func() {
			for _, t := range b.weights[b.unit] {
				kept := p.keepTransient(b.name("weights for generation"), ComputeCopy, t.Type, int(t.Len))
				b.copyOrCast(kept, t)
				p.gen.weights[b.unit] = append(p.gen.weights[b.unit], kept)
			}
		})
		b.leave(false)
	}
}

// enterForDecode is enter for a generation pass.
func (b *builder) enterForDecode(unit int) {
	if kept := b.plan.gen.weights; kept != nil {
		b.begin(unit)
		b.withSibling(unit, func() { b.weights[b.unit] = kept[b.unit] })
		return
	}
	b.leave(false)
	b.enter(unit)
}

// generationPrograms returns the programs that must leave the transient buffers intact.
// Agree also runs in between, but uses only persistent buffers.
func (p *Plan) generationPrograms() []*Program {
	programs := []*Program{&p.gen.gather}
	for i := range p.gen.passes {
		programs = append(programs, p.passProgram(i))
	}
	for i := 0; len(p.gen.passes) > 0 && i < len(p.tower.passes); i++ {
		programs = append(programs, &p.tower.passes[i].forward)
	}
	return programs
}

// generationTop returns the end of the local memory that generation uses besides the transient buffers.
func (p *Plan) generationTop() int64 {
	top := p.Arenas[device.Local].Scratch
	var operands []device.Operand
	for _, prog := range p.generationPrograms() {
		for _, s := range prog.Steps {
			operands = device.AppendOperands(operands[:0], s.Op)
			for _, o := range operands {
				if b := &p.Buffers[o.T.Buf-1]; b.In == device.Local && !b.Lasts {
					top = max(top, b.Off+align(b.Bytes))
				}
			}
		}
	}
	return top
}

// placeTransient places the transient buffers from off on, and grows the arena if they exceed it.
func (p *Plan) placeTransient(off int64) {
	for i := range p.Buffers {
		if b := &p.Buffers[i]; b.transient {
			b.Off = off
			off += align(b.Bytes)
		}
	}
	a := &p.Arenas[device.Local]
	a.Bytes = max(a.Bytes, off)
}

// gatherOnceAccess returns the verifier's rules for gatherOnce: it reads the rank's shards
// and writes all of the unsharded weights.
func (p *Plan) gatherOnceAccess() (d accessRules) {
	for u, kept := range p.gen.weights {
		shards := p.states[u].shards(p)
		for i, t := range kept {
			d.reads, d.writes = append(d.reads, p.span(shards[i])), append(d.writes, p.span(t))
		}
	}
	return d
}

// gatheredSpans returns the parameters in gatherOnce's buffers, which every pass must read.
func (p *Plan) gatheredSpans() (list []span) {
	for u, kept := range p.gen.weights {
		if kept == nil { // adapters and the vision encoder stay in place
			continue
		}
		for _, s := range p.Units[u].Slots {
			for _, t := range p.states[u].locate(s, kept) {
				list = append(list, p.span(t))
			}
		}
	}
	return list
}

// verifyTransient checks the state s after prog for transient buffers that it has overwritten.
func (p *Plan) verifyTransient(prog *Program, s *shadow) error {
	if !slices.Contains(p.generationPrograms(), prog) {
		return nil
	}
	for i := range p.Buffers {
		if b := &p.Buffers[i]; b.transient && !s.read(b.span(), device.Buf(i+1)) {
			return fmt.Errorf("fsdp: program %s overwrites %s", prog.Name, b.Name)
		}
	}
	return nil
}

// prepareGeneration brings the weights up to date and fills the transient buffers, unless only
// generation has run since it last did. Caches are zeroed, because other data may look like NaNs.
func (e *Engine) prepareGeneration() error {
	if e.gen.ready {
		return nil
	}
	if err := e.GatherWeights(); err != nil {
		return err
	}
	if e.Plan.Decoding.Transient {
		for _, t := range slices.Concat(e.Plan.gen.cached, e.Plan.gen.states) {
			e.launchUnplanned(&device.Fill{Dst: e.at(t), N: int(t.Len)})
		}
	}
	return e.run(&e.Plan.gen.gather)
}
