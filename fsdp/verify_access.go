package fsdp

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// accessRules lists a program's required accesses to memory other than activations. The program
// must read all of reads and write all of writes; it may also write mayWrite, and nothing else. No
// single write crosses from one span to another.
type accessRules struct{ reads, writes, mayWrite []span }

func (p *Plan) requiredAccess(prog *Program) (d accessRules) {
	if pass := p.towerPassOf(prog); pass != nil {
		return p.towerAccess(pass, prog)
	}
	// The spans of the trained units' buffers, by kind.
	var master, copies, grads, moments, pending []span
	for _, u := range p.trained {
		add := func(list *[]span, buf device.Buf) {
			if buf != 0 {
				*list = append(*list, p.Buffers[buf-1].span())
			}
		}
		add(&master, u.master)
		add(&copies, u.copies)
		add(&grads, u.gradient)
		add(&moments, u.m)
		add(&moments, u.v)
		add(&pending, u.pending.Buf)
	}
	inputs := func(ts ...device.Tensor) (list []span) {
		for _, t := range ts {
			if !t.Absent() {
				list = append(list, p.span(t))
			}
		}
		return list
	}
	batch := func() []span {
		list := inputs(p.in.Cos, p.in.Sin, p.in.Images.Features)
		for _, t := range p.inputsWith(alwaysRead, &p.in) {
			list = append(list, p.span(*t))
		}
		return list
	}
	weights := func() (list []span) {
		for _, state := range p.states {
			reads, mayWrite := state.forwardAccess(p)
			list, d.mayWrite = append(list, reads...), append(d.mayWrite, mayWrite...)
		}
		return list
	}
	reduced := func(u *trainedUnit) span { return p.span(p.gradient(u.index, p.held(u.Len, u.rows.end))) }
	upload := func(t device.Tensor) {
		d.reads, d.writes = append(d.reads, p.span(p.mail(t))), append(d.writes, p.span(t))
	}
	download := func(t device.Tensor) {
		d.reads, d.writes = append(d.reads, p.span(t)), append(d.writes, p.span(p.mail(t)))
	}
	switch prog {
	case &p.Micro[0], &p.Micro[1], &p.LastMicro:
		d.reads = append(slices.Concat(weights(), batch()), p.span(p.in.Scale))
		d.writes = []span{p.span(p.loss)}
		upload(p.letterOf(p.in.IDs))
		download(p.loss)
		if !p.loads.Absent() {
			d.writes = append(d.writes, p.span(p.loads))
			download(p.loads)
		}
		w := p.rowWeights
		if p.RowWeights {
			d.writes = append(d.writes, p.span(w.losses))
			download(w.losses)
			upload(w.weights)
		}
		if prog == &p.Micro[0] {
			d.reads, d.writes = append(d.reads, pending...), slices.Concat(d.writes, p.staleWeights(), pending)
		}
		if p.gradientsAfter(prog) != p.rows.between {
			d.mayWrite = append(d.mayWrite, grads...)
		}
		d.mayWrite = append(d.mayWrite, p.joinedGradients()...)
		d.writes = append(d.writes, inputs(p.tower.rowGradients...)...)
		for i, u := range p.trained {
			if u.kind == towerUnit && prog != &p.Micro[0] {
				continue
			}
			if u.kind == towerUnit || u.rows.between.has(sharded) {
				d.writes = append(d.writes, grads[i])
				continue
			}
			// Persistent gradients keep the zeros in their padding, which Norm and Update read.
			d.writes = append(d.writes, u.paramSpans(p, p.gradient(u.index, extent{0, u.Len}))...)
			for _, g := range u.gaps() {
				if !p.accumulates() {
					d.writes = append(d.writes, p.span(p.gradient(u.index, g)))
				}
			}
		}
	case &p.Reduce:
		for i, u := range p.trained {
			if p.beforeReduce(u.Unit) != u.rows.end {
				d.reads = append(d.reads, grads[i])
				d.writes = append(d.writes, reduced(u))
				d.mayWrite = append(d.mayWrite, grads[i])
			}
		}
	case &p.Norm:
		for _, u := range p.trained {
			d.reads = append(d.reads, p.span(p.finestGradient(u.index)))
		}
		d.writes = append(d.writes, p.span(p.norms))
		download(p.norms)
	case &p.Agree:
		upload(p.agreed)
		download(p.agreed)
	case &p.bulkSum:
		upload(p.bulk)
		download(p.bulk)
	case &p.Update:
		d.reads, d.writes = inputs(p.hypers()...), slices.Concat(master, moments, pending)
		for _, u := range p.trained {
			d.reads = append(d.reads, reduced(u))
			if u.copies != 0 {
				d.writes = append(d.writes, p.span(p.copied(u.index, p.held(u.Len, p.weightsAfterUpdate(u.index)))))
			}
		}
		for _, hyper := range p.hypers() {
			upload(hyper)
		}
	case &p.Gather:
		d.reads, d.writes = pending, append(p.staleWeights(), pending...)
	case &p.Refresh:
		d.writes = append(copies, pending...)
		for i, u := range p.trained {
			if u.copies != 0 {
				d.reads = append(d.reads, master[i])
			}
		}
	case &p.Evaluation, &p.tempered:
		d.reads = append(weights(), batch()...)
		d.writes = []span{p.span(p.loss)}
		upload(p.letterOf(p.in.IDs))
		download(p.loss)
	case &p.gen.gather:
		d = p.gatherOnceAccess()
	default: // a decoding pass, or one of Whole
		for i := range p.gen.passes {
			if prog != p.passProgram(i) {
				continue
			}
			in, logits, result := p.gen.passes[i].in, p.gen.passes[i].logits, p.gen.passes[i].result
			if d.reads = p.gatheredSpans(); d.reads == nil {
				d.reads = weights()
			}
			d.reads = append(d.reads, inputs(in.IDs, in.Cos, in.Sin, in.Cached, in.Slot, in.Last, in.Images.Text, in.Images.Features)...)
			if !p.hasImages() {
				d.reads = append(d.reads, p.span(in.Pos))
			}
			d.writes = []span{p.span(logits)}
			for _, t := range slices.Concat(p.gen.cached, p.gen.states) {
				d.writes = append(d.writes, p.span(t))
			}
			upload(p.letterOf(in.IDs))
			if p.samplesOnDevice() {
				d.reads = append(d.reads, p.span(logits), p.span(p.gen.sampler), p.span(p.gen.uniform.Slice(0, in.Last.Len)))
				d.writes = append(d.writes, p.span(result))
			}
			download(result)
		}
		for i, u := range p.trained {
			if p.Whole != nil && prog == &p.Whole[u.index] {
				d.reads, d.writes = master[i:i+1], []span{p.Buffers[p.unsharded[u.index]-1].span()}
			}
		}
	}
	if p.usesRing() {
		return p.ringAccess(prog, d)
	}
	return d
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
