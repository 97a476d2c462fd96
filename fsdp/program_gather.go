package fsdp

import (
	"strings"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// enter starts a unit's segment, and all-gathers its weights unless they are present.
func (b *builder) enter(unit int) {
	b.begin(unit)
	b.withSibling(unit, func() { b.plan.states[b.unit].gather(b) })
}

// unshard emits the all-gathers that assemble a vector of the given type and length from
// the ranks' shards, which are placed as from.
func (b *builder) unshard(shard device.Tensor, typ device.DType, length int, from spread) device.Tensor {
	p := b.plan
	whole := b.Value("gathered weights", typ, length)
	if p.pipelined() && from[Across] == sharded {
		// The first stage runs a segment earlier. With a buffer of its own it does
		// not extend the life of the much larger unsharded one.
		to := spread{Across: replicated, Within: sharded}
		e := p.held(length, to)
		staged := b.Value("staged weights", typ, e.len())
		b.useAxisStream(Across)
		b.copyOrCast(p.part(staged, length, e.from, from), shard)
		b.allGather(staged, length, e.from, from, to)
		from, shard = to, staged
	}
	b.useAxisStream(Within)
	b.copyOrCast(p.part(whole, length, 0, from), shard)
	b.allGather(whole, length, 0, from, spread{})
	return whole
}

// keepsEmbedding reports whether the embedding stays unsharded after the lookup. Keeping a tied
// embedding costs no memory, because peak usage is at the output head, which needs it again.
func (p *Plan) keepsEmbedding() bool { return p.KeepWeights || p.Overlap && p.Model.Tied }

// gatheredInUpdate returns the range of units that the forward pass needs first. Update all-gathers
// them while AdamW runs on the other units. Because Update waits for these all-gathers, a range of
// several blocks is limited to the embedding's size.
func (p *Plan) gatheredInUpdate() (first, last int) {
	if p.usesRing() || !p.defersEmbedding() || p.rows.end == p.rows.params {
		return 0, 0
	}
	return 1, max(1, min(p.Prefetch, p.embeddingInBlocks()))
}

// weightsAfterUpdate returns the placement of the compute weights that are up to date in a unit
// after Update. With Overlap, the next forward pass all-gathers the rest.
func (p *Plan) weightsAfterUpdate(unit int) spread {
	if u := &p.Units[unit]; u.kind != dataParallel || p.usesRing() || !p.Overlap || p.Offload.parameters() || p.Adapter != nil || u.frozen {
		return u.rows.params
	}
	sp := p.rows.end
	first, last := p.gatheredInUpdate()
	if unit < first || unit > last {
		return sp
	}
	if unit < last || sp[Across] == p.rows.params[Across] || p.deltaBits() > 0 {
		return p.rows.params
	}
	sp[Across] = p.rows.params[Across] // its intra-node all-gather is left to the forward pass
	return sp
}

// markStale records which units still need an all-gather of their compute weights after Update.
func (b *builder) markStale() {
	b.stale = map[int]bool{}
	for u := range b.plan.Units {
		b.stale[u] = b.plan.weightsAfterUpdate(u) != b.plan.Units[u].rows.params
	}
}

// gatherStale emits the current unit's all-gathers that Update deferred, once.
func (b *builder) gatherStale() {
	p := b.plan
	if !b.stale[b.unit] {
		return
	}
	b.stale[b.unit] = false
	if p.deltaBits() > 0 {
		b.sendPendingDelta()
		return
	}
	e := p.held(p.Units[b.unit].Len, p.rows.params)
	b.allGather(p.copied(b.unit, e), p.Units[b.unit].Len, e.from, p.weightsAfterUpdate(b.unit), p.rows.params)
}

// gatherDeferred emits all the all-gathers that Update deferred.
func (p *Plan) gatherDeferred(b *builder) {
	b.markStale()
	for b.unit = range p.Units {
		b.gatherStale()
	}
}

// gatherMaster emits the collectives that unshard a unit's master weights.
func (b *builder) gatherMaster(unit int) {
	b.unit = unit
	whole := b.Value("unsharded weights", device.F32, b.plan.Units[unit].Len)
	b.plan.unsharded[unit] = whole.Buf
	if b.plan.Units[unit].kind == stageBlock {
		b.broadcastMaster(whole, b.plan.Units[unit].owner)
		return
	}
	if b.plan.Units[unit].kind == splitTable {
		b.broadcastShards(whole)
		return
	}
	u := b.plan.trainedUnit(unit)
	b.copyOrCast(b.part(whole, 0, u.rows.end), u.state(b.plan, MasterWeights))
	b.allGather(whole, u.Len, 0, u.rows.end, spread{})
}

// leave releases the current unit's all-gathered weights, unless keep is set.
func (b *builder) leave(keep bool) {
	b.withSibling(b.unit, func() {
		if !keep && !b.plan.states[b.unit].inPlace(b.plan) {
			delete(b.weights, b.unit)
		}
	})
}

// copyOrCast emits dst = src, rounded where dst is bf16.
func (b *builder) copyOrCast(dst, src device.Tensor) { b.copyOrCastAs("gather", dst, src) }

// copyOrCastAs is copyOrCast with the step's cut point.
func (b *builder) copyOrCastAs(cut string, dst, src device.Tensor) {
	if dst.Type == src.Type {
		b.Emit(cut, &device.Copy{Src: src, Dst: dst, N: int(src.Len)})
		return
	}
	b.Emit(cut, &device.Cast{Src: src, Dst: dst, N: int(src.Len)})
}

// allGather emits the all-gathers that change t's placement from one spread to another. t starts at
// element origin of a vector of the given length. The inter-node axis goes first, so that the shards
// of each all-gather are contiguous.
func (b *builder) allGather(t device.Tensor, length, origin int, from, to spread) {
	b.allGatherAs("gather", "weights", t, length, origin, from, to)
}

// allGatherAs is allGather with the steps' cut point and the tensor's name.
func (b *builder) allGatherAs(cut, name string, t device.Tensor, length, origin int, from, to spread) {
	for _, a := range []Axis{Across, Within} {
		if from[a] != sharded || to[a] == sharded {
			continue
		}
		own := b.plan.part(t, length, origin, from)
		from[a] = replicated
		b.useAxisStream(a)
		b.step(Step{
			Op:   &collective.AllGather{Own: own, Data: b.plan.part(t, length, origin, from), Name: b.name(name)},
			Unit: b.unit,
			Cut:  cut,
			Axis: a,
		})
	}
}

// part returns this rank's shard of t under placement sp. t starts at element origin of the current
// unit's flat vector.
func (b *builder) part(t device.Tensor, origin int, sp spread) device.Tensor {
	return b.plan.part(t, b.plan.Units[b.unit].Len, origin, sp)
}

// part is builder.part for a vector of any length.
func (p *Plan) part(t device.Tensor, length, origin int, sp spread) device.Tensor {
	e := p.held(length, sp)
	return t.Slice(int64(e.from-origin), int64(e.len()))
}

func (b *builder) name(what string) string { return b.plan.Units[b.unit].Name + " " + what }

// copies returns the tensor in which the current unit's compute weights are rebuilt: their
// persistent buffer, or a temporary one on the device if they are offloaded.
func (b *builder) copies() device.Tensor {
	p, u := b.plan, b.plan.trainedUnit(b.unit)
	if u.copies == 0 {
		return device.Tensor{}
	}
	t := u.shard(p)
	if p.offloaded(t) {
		return b.Value("compute weights on the device", t.Type, int(t.Len))
	}
	return t
}

// align rebuilds the current unit's compute weights in copies. If own is set, it first casts this
// rank's shard from the master weights. It then all-gathers the other ranks' shards until the
// placement is to.
func (b *builder) align(copies, master device.Tensor, own bool, to spread) {
	p, u := b.plan, b.plan.trainedUnit(b.unit)
	has, need := p.held(u.Len, u.rows.end), p.held(u.Len, u.rows.params)
	if own {
		b.copyOrCast(copies.Slice(int64(has.from-need.from), int64(has.len())), master)
	}
	if p.Overlap {
		defer b.on(Gathering)()
	}
	b.allGather(copies, u.Len, need.from, u.rows.end, to)
	b.stored(p.copied(b.unit, need), copies)
}

// fetched returns t if it is in device memory. If t is offloaded, it emits a copy to the device and
// returns that copy.
func (b *builder) fetched(t device.Tensor) device.Tensor {
	if !b.plan.offloaded(t) {
		return t
	}
	on := b.Value(strings.TrimPrefix(b.plan.Buffers[t.Buf-1].Name, b.plan.Units[b.unit].Name+" ")+" on the device", t.Type, int(t.Len))
	defer b.prefetching()()
	b.Emit("fetch", &device.Copy{Src: t, Dst: on, N: int(t.Len)})
	return on
}

// stored emits the copy of the device tensor on back to t, if t is offloaded.
func (b *builder) stored(t, on device.Tensor) {
	if !b.plan.offloaded(t) {
		return
	}
	if len(b.segments) > 0 {
		defer b.on(Reducing)()
	}
	b.Emit("store", &device.Copy{Src: on, Dst: t, N: int(t.Len)})
}
