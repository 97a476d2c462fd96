package fsdp

import (
	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// unreduced returns the placement of a gradient before any reduction: partial along every axis with
// more than one rank.
func (p *Plan) unreduced() (sp spread) {
	for _, a := range []Axis{Across, Within} {
		if p.Mesh.Along(a) > 1 {
			sp[a] = partial
		}
	}
	return sp
}

// completesReductions reports whether a micro-batch program leaves the decoder's gradients fully reduced.
func (p *Plan) completesReductions(prog *Program) bool {
	return p.reducesInLastMicro() && prog == p.microProgram(p.MicroBatches-1)
}

// gradientsAfter returns the placement of the gradients that Plan.rows describes after a micro-batch program.
func (p *Plan) gradientsAfter(prog *Program) spread {
	if p.completesReductions(prog) {
		return p.rows.end
	}
	return p.rows.between
}

// gradient returns the buffer of a unit's unsharded gradient in this micro-batch. The
// padding of a temporary buffer is zeroed first, because reductions and the norm read it.
func (b *builder) gradient(unit int) device.Buf {
	if buf := b.grads[unit]; buf != 0 {
		return buf
	}
	p, u := b.plan, b.plan.Units[unit]
	buf := p.trainedUnit(unit).gradient
	if p.Units[unit].rows.between.has(sharded) {
		buf = b.Value("unsharded gradient", device.F32, u.Len).Buf
	}
	if !p.Buffers[buf-1].Lasts {
		for _, g := range u.gaps() {
			b.Emit("reduce", &device.Fill{Dst: p.flat(buf, device.F32, g.from, g.len()), N: g.len()})
		}
	}
	b.grads[unit] = buf
	return buf
}

// reduceUnit ends a data-parallel unit's backward pass. It reduces a temporary gradient into the
// accumulated shard, and then reduces that further if the micro-batch completes the reductions.
func (b *builder) reduceUnit(unit int) {
	p := b.plan
	b.withSibling(unit, func() {
		u := &p.Units[b.unit]
		if u.frozen || u.kind != dataParallel {
			return
		}
		defer b.on(Computing)()
		if u.rows.between.has(sharded) {
			whole := p.flat(b.grads[b.unit], device.F32, 0, u.Len)
			b.reduceGradient(whole, p.unreduced(), u.rows.between, b.add)
		}
		b.sumAccumulated(u.gradientAfter(b.completes))
	})
}

// reduceAdapters is reduceUnit for the decoder's adapters, if there are any.
func (b *builder) reduceAdapters() {
	if unit := b.plan.adapterUnit; unit != 0 {
		b.reduceUnit(unit)
	}
}

// beforeReduce returns the placement of a unit's gradient after a step's last micro-batch.
func (p *Plan) beforeReduce(u Unit) spread {
	return u.gradientAfter(p.reducesInLastMicro())
}

// reduce emits the reductions that remain after the last micro-batch.
func (p *Plan) reduce(b *builder) {
	for _, u := range p.trained {
		b.unit, b.stream = u.index, Computing
		if p.beforeReduce(u.Unit) != u.rows.end {
			b.sumAccumulated(u.rows.end)
		}
	}
}

func (b *builder) sumAccumulated(to spread) {
	if from := b.plan.Units[b.unit].rows.between; from != to {
		b.reduceGradient(b.accumulated(from), from, to, false)
	}
}

// accumulated returns this rank's shard, under placement sp, of the current unit's accumulated
// gradient.
func (b *builder) accumulated(sp spread) device.Tensor {
	return b.plan.gradient(b.unit, b.plan.held(b.plan.Units[b.unit].Len, sp))
}

// reduceGradient reduces the fp32 gradient t from one placement to another, and stores the result
// in the accumulated gradient or adds it there. Every strategy reduces within a node first, so that
// all have the same summation order. The builder stays on the last collective's stream.
func (b *builder) reduceGradient(t device.Tensor, from, to spread, add bool) {
	p, out := b.plan, b.accumulated(to)
	if p.gradientBits() > 0 {
		b.reduceQuantized(t, from, to, add)
		return
	}
	if p.ReduceType == device.BF16 {
		t = b.cast(t, b.Value("bf16 gradient", device.BF16, int(t.Len)))
	}
	if len(b.segments) > 0 {
		b.stream = Reducing
	}
	if p.Overlap && from == (spread{partial, partial}) && !to.has(sharded) {
		b.allReduceHierarchically(t)
		from = to
	}
	for _, a := range []Axis{Within, Across} {
		if from[a] == to[a] {
			continue
		}
		origin := p.held(p.Units[b.unit].Len, from).from
		from[a] = to[a]
		var op device.Op = &collective.AllReduce{Data: t, Name: b.name("gradient")}
		if to[a] == sharded {
			shard := b.part(t, origin, from)
			switch {
			case from == to && !add && t.Type == out.Type:
				shard = out
			case from != to && p.pipelined() && t.Buf != out.Buf && b.unit > 0:
				// A separate buffer lets the unsharded gradient be freed before the inter-node stage. The
				// embedding's gradient (unit 0) is live until the end anyway.
				shard = b.Value("staged gradient", t.Type, int(shard.Len))
			}
			op, t = &collective.ReduceScatter{Data: t, Out: shard, Name: b.name("gradient")}, shard
		}
		b.useAxisStream(a)
		b.step(Step{Op: op, Unit: b.unit, Cut: "reduce", Axis: a})
	}
	b.accumulate(out, t, add)
}

// accumulate stores the reduced gradient t in out, or adds it there.
func (b *builder) accumulate(out, t device.Tensor, add bool) {
	switch {
	case add:
		if t.Type != out.Type {
			t = b.cast(t, b.Value("reduced gradient", device.F32, int(t.Len)))
		}
		b.Emit("reduce", &device.ReduceSum{Srcs: []device.Tensor{out, t}, Dst: out, N: int(out.Len)})
	case t != out:
		b.copyOrCastAs("reduce", out, t)
	}
}

// allReduceHierarchically sums t over both axes so that a node sends it once, not once per
// rank: a reduce-scatter within nodes, an all-reduce across them and an all-gather within.
func (b *builder) allReduceHierarchically(t device.Tensor) {
	shard, name := b.part(t, 0, spread{Within: sharded}), b.name("gradient")
	emit := func(a Axis, op device.Op) {
		b.useAxisStream(a)
		b.step(Step{Op: op, Unit: b.unit, Cut: "reduce", Axis: a})
	}
	emit(Within, &collective.ReduceScatter{Data: t, Out: shard, Name: name})
	emit(Across, &collective.AllReduce{Data: shard, Name: name})
	b.stream = Gathering
	emit(Within, &collective.AllGather{Own: shard, Data: t, Name: name})
}

func (b *builder) cast(src, dst device.Tensor) device.Tensor {
	b.Emit("reduce", &device.Cast{Src: src, Dst: dst, N: int(src.Len)})
	return dst
}

// sumHostValues emits the all-reduce of values that the host stages, such as a step's gradient norms, losses and stop requests.
func (b *builder) sumHostValues(values device.Tensor, name string) {
	b.upload(values)
	for _, a := range []Axis{Within, Across} {
		if b.plan.Mesh.Along(a) > 1 {
			b.step(Step{Op: &collective.AllReduce{Data: values, Name: name}, Cut: "agree", Axis: a})
		}
	}
	b.download(values)
}

// agreeLen is the length of the step's scalar all-reduce: a squared gradient norm and a loss per
// rank, then the number of stop requests.
func agreeLen(ranks int) int { return 2*ranks + 1 }
