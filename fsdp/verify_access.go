package fsdp

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// accessRules lists a program's required accesses to memory other than activations. The program
// must read all of reads and write all of writes; it may also write mayWrite, and nothing else. No
// single write crosses from one span to another.
type accessRules struct{ reads, writes, mayWrite []span }

func (p *Plan) requiredAccess(prog *Program) accessRules {
	if pass := p.towerPassOf(prog); pass != nil {
		return p.towerAccess(pass, prog)
	}
	a := newAccessBuilder(p)
	switch prog {
	case &p.Micro[0], &p.Micro[1], &p.LastMicro:
		a.microBatch(prog)
	case &p.Reduce:
		a.reduce()
	case &p.Norm:
		a.norm()
	case &p.Agree:
		a.upload(p.agreed)
		a.download(p.agreed)
	case &p.bulkSum:
		a.upload(p.bulk)
		a.download(p.bulk)
	case &p.Update:
		a.update()
	case &p.Gather:
		a.reads, a.writes = a.pending, append(p.staleWeights(), a.pending...)
	case &p.Refresh:
		a.refresh()
	case &p.Evaluation, &p.tempered:
		a.forward()
	case &p.gen.gather:
		a.accessRules = p.gatherOnceAccess()
	default:
		for i := range p.gen.passes {
			if prog == p.passProgram(i) {
				a.decodingPass(&p.gen.passes[i])
			}
		}
		for i, u := range p.trained {
			if p.Whole != nil && prog == &p.Whole[u.index] {
				a.reads, a.writes = a.master[i:i+1], []span{p.Buffers[p.unsharded[u.index]-1].span()}
			}
		}
	}
	if p.usesRing() {
		return p.ringAccess(prog, a.accessRules)
	}
	return a.accessRules
}

// accessBuilder collects the rules of one program. It has a method for each kind of program.
type accessBuilder struct {
	accessRules
	plan *Plan

	master, copies, grads, moments, pending []span // the trained units' buffers, by kind
}

func newAccessBuilder(p *Plan) *accessBuilder {
	a := &accessBuilder{plan: p}
	add := func(list *[]span, buf device.Buf) {
		if buf != 0 {
			*list = append(*list, p.Buffers[buf-1].span())
		}
	}
	for _, u := range p.trained {
		add(&a.master, u.master)
		add(&a.copies, u.copies)
		add(&a.grads, u.gradient)
		add(&a.moments, u.m)
		add(&a.moments, u.v)
		add(&a.pending, u.pending.Buf)
	}
	return a
}

// spans returns those of the tensors that are present.
func (a *accessBuilder) spans(tensors ...device.Tensor) (list []span) {
	for _, t := range tensors {
		if !t.Absent() {
			list = append(list, a.plan.span(t))
		}
	}
	return list
}

func (a *accessBuilder) upload(t device.Tensor) {
	p := a.plan
	a.reads, a.writes = append(a.reads, p.span(p.mail(t))), append(a.writes, p.span(t))
}

func (a *accessBuilder) download(t device.Tensor) {
	p := a.plan
	a.reads, a.writes = append(a.reads, p.span(t)), append(a.writes, p.span(p.mail(t)))
}

func (a *accessBuilder) readWeights() {
	for _, state := range a.plan.states {
		reads, mayWrite := state.forwardAccess(a.plan)
		a.reads, a.mayWrite = append(a.reads, reads...), append(a.mayWrite, mayWrite...)
	}
}

func (a *accessBuilder) reducedGradient(u *trainedUnit) span {
	p := a.plan
	return p.span(p.gradient(u.index, p.held(u.Len, u.rows.end)))
}

// forward is for a pass that computes the losses of a batch.
func (a *accessBuilder) forward() {
	p := a.plan
	a.readWeights()
	a.reads = append(a.reads, a.spans(p.in.Cos, p.in.Sin, p.in.Images.Features)...)
	for _, t := range p.inputsWith(alwaysRead, &p.in) {
		a.reads = append(a.reads, p.span(*t))
	}
	a.writes = append(a.writes, p.span(p.loss))
	a.upload(p.letterOf(p.in.IDs))
	a.download(p.loss)
}

func (a *accessBuilder) microBatch(prog *Program) {
	p := a.plan
	a.forward()
	a.reads = append(a.reads, p.span(p.in.Scale))
	if !p.loads.Absent() {
		a.writes = append(a.writes, p.span(p.loads))
		a.download(p.loads)
	}
	if p.RowWeights {
		w := p.rowWeights
		a.writes = append(a.writes, p.span(w.losses))
		a.download(w.losses)
		a.upload(w.weights)
	}
	if prog == &p.Micro[0] {
		a.reads, a.writes = append(a.reads, a.pending...), slices.Concat(a.writes, p.staleWeights(), a.pending)
	}
	a.writeGradients(prog)
}

func (a *accessBuilder) writeGradients(prog *Program) {
	p := a.plan
	if p.gradientsAfter(prog) != p.rows.between {
		a.mayWrite = append(a.mayWrite, a.grads...)
	}
	a.mayWrite = append(a.mayWrite, p.joinedGradients()...)
	a.writes = append(a.writes, a.spans(p.tower.rowGradients...)...)
	for i, u := range p.trained {
		if u.kind == towerUnit && prog != &p.Micro[0] {
			continue
		}
		if u.kind == towerUnit || u.rows.between.has(sharded) {
			a.writes = append(a.writes, a.grads[i])
			continue
		}
		// Persistent gradients keep the zeros in their padding, which Norm and Update read.
		a.writes = append(a.writes, u.paramSpans(p, p.gradient(u.index, extent{0, u.Len}))...)
		for _, g := range u.gaps() {
			if !p.accumulates() {
				a.writes = append(a.writes, p.span(p.gradient(u.index, g)))
			}
		}
	}
}

func (a *accessBuilder) reduce() {
	for i, u := range a.plan.trained {
		if a.plan.beforeReduce(u.Unit) != u.rows.end {
			a.reads = append(a.reads, a.grads[i])
			a.writes = append(a.writes, a.reducedGradient(u))
			a.mayWrite = append(a.mayWrite, a.grads[i])
		}
	}
}

func (a *accessBuilder) norm() {
	p := a.plan
	for _, u := range p.trained {
		a.reads = append(a.reads, p.span(p.finestGradient(u.index)))
	}
	a.writes = append(a.writes, p.span(p.norms))
	a.download(p.norms)
}

func (a *accessBuilder) update() {
	p := a.plan
	a.reads, a.writes = a.spans(p.hypers()...), slices.Concat(a.master, a.moments, a.pending)
	for _, u := range p.trained {
		a.reads = append(a.reads, a.reducedGradient(u))
		if u.copies != 0 {
			a.writes = append(a.writes, p.span(p.copied(u.index, p.held(u.Len, p.weightsAfterUpdate(u.index)))))
		}
	}
	for _, hyper := range p.hypers() {
		a.upload(hyper)
	}
}

func (a *accessBuilder) refresh() {
	a.writes = slices.Concat(a.copies, a.pending)
	for i, u := range a.plan.trained {
		if u.copies != 0 {
			a.reads = append(a.reads, a.master[i])
		}
	}
}

func (a *accessBuilder) decodingPass(pass *decodePass) {
	p, in := a.plan, &pass.in
	if a.reads = p.gatheredSpans(); a.reads == nil {
		a.readWeights()
	}
	a.reads = append(a.reads, a.spans(in.IDs, in.Cos, in.Sin, in.Cached, in.Slot, in.Last, in.Images.Text, in.Images.Features)...)
	if !p.hasImages() {
		a.reads = append(a.reads, p.span(in.Pos))
	}
	a.writes = []span{p.span(pass.logits)}
	for _, t := range slices.Concat(p.gen.cached, p.gen.states) {
		a.writes = append(a.writes, p.span(t))
	}
	a.upload(p.letterOf(in.IDs))
	if p.samplesOnDevice() {
		a.reads = append(a.reads, p.span(pass.logits), p.span(p.gen.sampler), p.span(p.gen.uniform.Slice(0, in.Last.Len)))
		a.writes = append(a.writes, p.span(pass.result))
	}
	a.download(pass.result)
}

// staleWeights returns the compute weights that Update leaves out of date, for Micro[0] or Gather.
func (p *Plan) staleWeights() (list []span) {
	for _, u := range p.trained {
		for _, e := range p.held(u.Len, u.rows.params).without(p.held(u.Len, p.weightsAfterUpdate(u.index))) {
			list = append(list, p.span(p.copied(u.index, e)))
		}
	}
	return list
}

// transientGradients returns the gradients that are live when prog starts (found) and those that
// must still be live when it ends (left). Both are empty if gradient buffers are persistent, that
// is, if a step has several micro-batches.
func (p *Plan) transientGradients(prog *Program) (found, left []device.Tensor) {
	if p.accumulates() || !p.Train {
		return nil, nil
	}
	for _, u := range p.trained {
		between, end := p.gradient(u.index, p.held(u.Len, p.beforeReduce(u.Unit))), p.gradient(u.index, p.held(u.Len, u.rows.end))
		switch prog {
		case &p.Micro[0]:
			left = append(left, between)
		case &p.Reduce:
			found, left = append(found, between), append(left, end)
		case &p.Norm, &p.Agree, &p.bulkSum:
			found, left = append(found, end), append(left, end)
		case &p.Update:
			found = append(found, end)
		default:
			if p.isTowerBackward(prog) {
				found, left = append(found, between), append(left, between)
			}
		}
	}
	return found, left
}
