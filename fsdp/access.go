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
	whole := func(bufs ...[]device.Buf) (list []span) {
		for _, units := range bufs {
			for _, b := range units {
				if b == 0 {
					continue
				}
				list = append(list, p.Buffers[b-1].span())
			}
		}
		return list
	}
	// The padding between parameters is accessed only by Norm and Update, which read zeros there, and
	// by a micro-batch whose gradient buffers are not persistent.
	params := func(units []device.Buf, typ device.DType) (list []span) {
		for i, u := range p.trainedUnits() {
			for _, slot := range u.Slots {
				list = append(list, p.span(p.flat(units[i], typ, slot.Off, slot.Len())))
			}
		}
		return list
	}
	inputs := func(ts ...device.Tensor) (list []span) {
		for _, t := range ts {
			if !t.Absent() {
				list = append(list, p.span(t))
			}
		}
		return append(list, p.span(p.in.Cos), p.span(p.in.Sin))
	}
	// This rank's compute weights: every parameter if they are replicated, or else its shard of the
	// flat vector.
	frozen, tables := p.frozenSpans()
	d.mayWrite = tables
	weights := func() []span {
		switch {
		case p.Adapter != nil && p.copies[len(p.frozen)] != 0:
			return append(frozen, params(p.copies, p.Type)...)
		case p.Adapter != nil:
			return append(frozen, params(p.master, p.Type)...)
		case p.rows.params.has(sharded) && p.copies[0] != 0:
			return whole(p.copies)
		case p.rows.params.has(sharded):
			return whole(p.master)
		case p.copies[0] != 0:
			return params(p.copies, p.Type)
		}
		return params(p.master, p.Type)
	}
	gradients := func(sp spread) (list []span) {
		for i, u := range p.trainedUnits() {
			list = append(list, p.span(p.gradient(i, p.held(u.Len, sp))))
		}
		return list
	}
	upload := func(t device.Tensor) {
		d.reads, d.writes = append(d.reads, p.span(p.mail(t))), append(d.writes, p.span(t))
	}
	download := func(t device.Tensor) {
		d.reads, d.writes = append(d.reads, p.span(t)), append(d.writes, p.span(p.mail(t)))
	}
	var pending []span
	for i := range p.Units {
		if t, ok := p.pending[i]; ok {
			pending = append(pending, p.span(t))
		}
	}
	switch prog {
	case &p.Micro[0], &p.Micro[1], &p.LastMicro:
		d.reads = append(weights(), inputs(p.in.IDs, p.in.Targets, p.in.Start, p.in.End, p.in.Pos, p.in.Scale)...)
		d.writes = []span{p.span(p.loss)}
		upload(p.letterOf(p.in.IDs))
		download(p.loss)
		if w := p.rowWeights; p.RowWeights {
			d.writes = append(d.writes, p.span(w.losses))
			download(w.losses)
			upload(w.weights)
		}
		if prog == &p.Micro[0] {
			d.reads, d.writes = append(d.reads, pending...), slices.Concat(d.writes, p.staleWeights(), pending)
		}
		if p.gradientsAfter(prog) != p.rows.between {
			d.mayWrite = append(d.mayWrite, whole(p.grad)...)
		}
		if p.rows.between.has(sharded) {
			d.writes = append(d.writes, whole(p.grad)...)
			break
		}
		d.writes = append(d.writes, params(p.grad, device.F32)...)
		if p.accumulates() {
			break
		}
		for i, u := range p.trainedUnits() {
			for _, g := range u.gaps() {
				d.writes = append(d.writes, p.span(p.gradient(i, g)))
			}
		}
	case &p.Reduce:
		d.reads, d.writes, d.mayWrite = whole(p.grad), gradients(p.rows.end), whole(p.grad)
	case &p.Norm:
		for i := range p.trainedUnits() {
			d.reads = append(d.reads, p.span(p.finestGradient(i)))
		}
		d.writes = append(d.writes, p.span(p.norms))
		download(p.norms)
	case &p.Agree:
		upload(p.agreed)
		download(p.agreed)
	case &p.Update:
		d.reads, d.writes = append(gradients(p.rows.end), p.span(p.hyper)), append(whole(p.master, p.m, p.v), pending...)
		for i, u := range p.Units {
			if p.copies[i] != 0 {
				d.writes = append(d.writes, p.span(p.copied(i, p.held(u.Len, p.weightsAfterUpdate(i)))))
			}
		}
		upload(p.hyper)
	case &p.Gather:
		d.reads, d.writes = pending, append(p.staleWeights(), pending...)
	case &p.Refresh:
		d.reads, d.writes = whole(p.master), append(whole(p.copies), pending...)
	case &p.Evaluation:
		d.reads = append(weights(), inputs(p.in.IDs, p.in.Targets, p.in.Start, p.in.End, p.in.Pos)...)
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
			in, logits := p.gen.passes[i].in, p.gen.passes[i].logits
			if d.reads = p.gatheredSpans(); d.reads == nil {
				d.reads = weights()
			}
			d.reads = append(d.reads, inputs(in.IDs, in.Pos, in.Cached, in.Slot, in.Last)...)
			d.writes = []span{p.span(logits)}
			for _, t := range p.gen.cached {
				d.writes = append(d.writes, p.span(t))
			}
			upload(p.letterOf(in.IDs))
			download(logits)
		}
		for u := range p.Whole {
			if prog == &p.Whole[u] {
				d.reads, d.writes = whole(p.master[u:u+1]), whole(p.whole[u:u+1])
			}
		}
	}
	return d
}

// staleWeights returns the compute weights that Update leaves out of date.
func (p *Plan) staleWeights() (list []span) {
	for i, u := range p.Units {
		for _, e := range p.held(u.Len, p.rows.params).without(p.held(u.Len, p.weightsAfterUpdate(i))) {
			list = append(list, p.span(p.copied(i, e)))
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
	for i, u := range p.trainedUnits() {
		between, end := p.gradient(i, p.held(u.Len, p.rows.between)), p.gradient(i, p.held(u.Len, p.rows.end))
		switch prog {
		case &p.Micro[0]:
			left = append(left, p.gradient(i, p.held(u.Len, p.gradientsAfter(prog))))
		case &p.Reduce:
			found, left = append(found, between), append(left, end)
		case &p.Norm, &p.Agree:
			found, left = append(found, end), append(left, end)
		case &p.Update:
			found = append(found, end)
		}
	}
	return found, left
}
