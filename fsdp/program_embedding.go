package fsdp

import (
	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// The Step.Cut labels of the steps that lookUpOnShards and addLookups emit.
const (
	shardLookupCut = "embed.shards"
	lookupCut      = "embed.rows"
)

// exchangesRows reports whether the lookup of a tied embedding may communicate one row per
// token, given that the table must be ratio times as large as all ranks' rows. The lookup
// is a micro-batch's first and last operation, so no computation hides its communication.
func (p *Plan) exchangesRows(ratio int) bool {
	return p.Overlap && p.Model.Tied && !p.freezesDecoder() && ratio*p.Mesh.Size()*p.Seqs*p.SeqLen <= p.Model.Vocab
}

// defersEmbedding reports whether a micro-batch gathers the embedding only for the head.
// The rows are extra traffic, which slows a link-bound forward pass, so the ratio is
// stricter than splitsEmbedding's.
func (p *Plan) defersEmbedding() bool {
	return p.exchangesRows(8) && p.Prefetch > 0 && !p.Offload.parameters()
}

// embeddingInBlocks returns how many of the first blocks are together no larger than the embedding.
func (p *Plan) embeddingInBlocks() (n int) {
	for left := p.Units[0].Len; n < p.Model.Layers && left >= p.Units[1+n].Len; n++ {
		left -= p.Units[1+n].Len
	}
	return n
}

// embed emits a micro-batch's embedding lookup.
func (b *builder) embed(d *model.Decoder) model.Stream {
	p, current := b.plan, b.plan.rows.params
	if b.stale[0] {
		current = p.weightsAfterUpdate(0)
	}
	if p.defersEmbedding() && current.has(sharded) {
		b.forwardLead = p.embeddingLead()
		x := b.lookUpOnShards(p.in.IDs, current)
		p.in.Images.Insert(b, x)
		return model.Stream{Delta: x}
	}
	b.enter(0)
	defer b.leave(p.keepsEmbedding())
	return d.Embed(b, p.in)
}

// embeddingLead returns the forward pass's additional prefetch depth, in blocks, that hides
// the embedding's all-gather. The blocks use the memory that the embedding's unsharded
// gradient takes later, so there is none if that gradient is persistent, or in another
// arena because only a smaller copy is communicated.
func (p *Plan) embeddingLead() int {
	persistent := p.accumulates() && !p.rows.between.has(sharded)
	if p.rows.params.has(sharded) && (persistent || p.narrowsGradients()) {
		return 0
	}
	return p.embeddingInBlocks()
}

// lookUpOnShards looks up all ranks' tokens in this rank's shard of the embedding and
// reduce-scatters the rows. Each element has one nonzero term, so the sums are exact.
func (b *builder) lookUpOnShards(ownIDs device.Tensor, sp spread) device.Tensor {
	p := b.plan
	ids := b.gatherRows(shardLookupCut, "token ids", ownIDs, sp)
	shard := b.part(p.states[0].shards(p)[0], p.held(p.Units[0].Len, p.Units[0].rows.params).from, sp)
	n := int(ids.Len) * p.Model.Hidden
	rows := b.Value("partial rows", shard.Type, n)
	b.Emit(shardLookupCut, &device.Embed{
		Table: shard, IDs: ids, Out: rows, Rows: int(ids.Len), Dim: p.Model.Hidden, Vocab: p.Model.Vocab,
		Sharded: true, First: p.held(p.Units[0].Len, sp).from - p.slot(model.EmbedName).Off,
	})
	if rows.Type != p.Type {
		rounded := b.Value("bf16 partial rows", p.Type, n)
		b.Emit(shardLookupCut, &device.Cast{Src: rows, Dst: rounded, N: n})
		rows = rounded
	}
	for _, a := range []Axis{Within, Across} {
		if sp[a] == sharded {
			out := b.Value("rows", p.Type, int(rows.Len)/p.Mesh.Along(a))
			b.step(Step{Op: &collective.ReduceScatter{Data: rows, Out: out, Name: b.name("rows")}, Cut: shardLookupCut, Axis: a})
			rows = out
		}
	}
	return rows
}

// splitsEmbedding reports whether the embedding's gradient is reduced in two pieces: the
// head's dense piece during the blocks' backward pass, and the lookup's rows at the end.
func (b *builder) splitsEmbedding() bool {
	return b.plan.exchangesRows(4) && b.reduceTo != b.plan.unreduced()
}

// addLookups adds the lookup's gradient to the already reduced gradient of the head:
// it all-gathers dx and the token ids over the reduced axes and scatters every row.
// Shards do not end at rows, so this uses the unsharded buffer, of which only this
// rank's shard is meaningful.
func (b *builder) addLookups(dx device.Tensor) {
	p := b.plan
	var reduced spread
	for _, a := range []Axis{Across, Within} {
		if b.reduceTo[a] != p.unreduced()[a] {
			reduced[a] = sharded
		}
	}
	p.in.Images.InsertBackward(b, dx)
	ids := b.gatherRows(lookupCut, "token ids", p.in.IDs, reduced)
	rows := b.gatherRows(lookupCut, "row gradients", dx, reduced)
	table, _ := b.Grad(model.EmbedName)
	shard := b.accumulated(b.reduceTo)
	inTable := b.part(p.flat(table.Buf, device.F32, 0, p.Units[0].Len), 0, b.reduceTo)
	if shard != inTable {
		b.Emit(lookupCut, &device.Copy{Src: shard, Dst: inTable, N: int(shard.Len)})
	}
	b.Emit(lookupCut, &device.EmbedBackward{
		DOut: rows, IDs: ids, DTable: table, Rows: int(ids.Len), Dim: p.Model.Hidden, Vocab: p.Model.Vocab,
	})
	if shard != inTable {
		b.Emit(lookupCut, &device.Copy{Src: inTable, Dst: shard, N: int(shard.Len)})
	}
}

// gatherRows concatenates t over the axes along which sp is sharded.
func (b *builder) gatherRows(cut, name string, t device.Tensor, sp spread) device.Tensor {
	defer b.on(Gathering)() // the other all-gathers use the same communicators
	p, n := b.plan, int(t.Len)
	if p.usesRing() {
		b.stream = Reducing // see ringBuilder.communicate
	}
	for _, a := range []Axis{Across, Within} {
		if sp[a] == sharded {
			n *= p.Mesh.Along(a)
		}
	}
	all := b.Value(name, t.Type, n)
	held := func() device.Tensor {
		e := p.held(n, sp)
		return all.Slice(int64(e.from), int64(e.len()))
	}
	b.useAxisStream(Across)
	b.Emit(cut, &device.Copy{Src: t, Dst: held(), N: int(t.Len)})
	for _, a := range []Axis{Across, Within} {
		own := held()
		if sp[a] == sharded {
			sp[a] = replicated
			b.useAxisStream(a)
			b.step(Step{Op: &collective.AllGather{Own: own, Data: held(), Name: b.name(name)}, Unit: b.unit, Cut: cut, Axis: a})
		}
	}
	return all
}
