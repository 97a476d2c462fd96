package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// In full training, most of a Pipeline's traffic is that of the tables. With Overlap, the LM head's
// all-gather and reduce-scatter are split into one chunk per tick. A chunk follows the tick's shift
// and overlaps its block, whereas one large collective would delay every shift. A chunk is the same
// range of each stage's shard. The embedding lookup exchanges only its rows, as in embedding.go.

// reduceChunkCut labels the steps of reduceChunk.
const reduceChunkCut = "reduce.chunk"

// overlapsTables reports whether the plan uses this file's schedule.
func (p *Plan) overlapsTables() bool { return p.usesRing() && p.Overlap && p.Adapter == nil }

// shardsLookup reports whether training looks tokens up in the embedding's shards. It does if all
// stages' rows together are much smaller than the table.
func (p *Plan) shardsLookup() bool {
	return p.overlapsTables() && 4*p.stages()*p.Seqs*p.SeqLen <= p.Model.Vocab
}

// embeddingStaysSharded reports whether training neither all-gathers nor reduces the embedding.
// Plan.Gather still brings it up to date for evaluation and generation.
func (p *Plan) embeddingStaysSharded() bool { return p.shardsLookup() && !p.Model.Tied }

// chunksHead reports whether the LM head's collectives are split into chunks. That needs a lookup
// that does not depend on them.
func (p *Plan) chunksHead() bool { return p.shardsLookup() || p.overlapsTables() && !p.Model.Tied }

// ringWeightsAfterUpdate is weightsAfterUpdate for a ring. It ignores the head's first chunk.
func (p *Plan) ringWeightsAfterUpdate(unit int) spread {
	if unit == 0 && p.shardsLookup() || unit == p.Model.HeadUnit() && p.chunksHead() {
		return p.rows.end
	}
	return p.rowsOf(unit).params
}

// headGathers divides a shard of the head into the range that Update all-gathers during the blocks'
// AdamW, and the rest, which is left to the forward pass. Over PCIe, one weight arrives in about the
// time that AdamW takes for four.
func (p *Plan) headGathers() (inUpdate, inForward extent) {
	shard, blocks := p.Units[p.Model.HeadUnit()].Len/p.stages(), 0
	for _, u := range p.Units[1 : 1+p.Model.Layers] {
		blocks += u.Len
	}
	hidden := blocks / p.stages() / 4
	n := roundUp(min(hidden/(p.stages()-1), shard/2), paramAlign)
	return extent{0, n}, extent{n, shard}
}

// chunk returns the i-th of n aligned, nearly equal parts of e. It may be empty.
func (e extent) chunk(i, n int) extent {
	at := func(i int) int { return e.from + e.len()/paramAlign*i/n*paramAlign }
	return extent{at(i), at(i + 1)}
}

// inShard returns the range e of a stage's shard of the unsharded vector t.
func (p *Plan) inShard(t device.Tensor, stage int, e extent) device.Tensor {
	return t.Slice(t.Len/int64(p.stages())*int64(stage)+int64(e.from), int64(e.len()))
}

// inChunks returns a ringBuilder.eachTick that calls emit for one chunk of a range of the head's shards.
func (r ringBuilder) inChunks(all extent, emit func(chunk extent)) func(int) {
	return func(i int) {
		if e := all.chunk(i, r.plan.ticks()); e.len() > 0 {
			defer r.on(Reducing)()
			r.unit = r.plan.Model.HeadUnit()
			emit(e)
		}
	}
}

// lingerInTick is Plan.linger for a ring's micro-batch. A chunk's buffers keep their memory until
// the tick ends, so that the block does not wait to reuse it.
func (p *Plan) lingerInTick(prog *Program) []int {
	until, end := make([]int, len(prog.Steps)), len(prog.Steps)-1
	for i, s := range slices.Backward(prog.Steps) {
		if until[i] = i; s.Cut == shiftCut || s.Stream == Computing && !p.hasOwner(s.Unit) {
			end = i - 1
		} else if s.Stream == Reducing {
			until[i] = end
		}
	}
	return until
}

// gatherHeadInUpdate emits the first chunk's all-gather, if the current unit is a chunked head.
func (b *builder) gatherHeadInUpdate() {
	if p := b.plan; p.chunksHead() && b.unit == p.Model.HeadUnit() {
		defer b.on(Gathering)()
		first, _ := p.headGathers()
		b.gatherChunk(first)
	}
}

// gatherHead returns the forward pass's ringBuilder.eachTick, which all-gathers the rest of the head.
func (r ringBuilder) gatherHead() func(int) {
	if !r.plan.chunksHead() || r.add {
		return nil
	}
	_, rest := r.plan.headGathers()
	return r.inChunks(rest, r.gatherChunk)
}

// gatherChunk all-gathers a chunk of the current unit's compute weights.
func (b *builder) gatherChunk(e extent) {
	p, weights := b.plan, b.plan.trainedUnit(b.unit).shard(b.plan)
	packed, all := b.Value("weight chunk", p.Type, p.stages()*e.len()), extent{0, e.len()}
	own := p.inShard(packed, p.stage(), all)
	b.copyOrCast(own, p.inShard(weights, p.stage(), e))
	b.step(Step{Op: &collective.AllGather{Own: own, Data: packed, Name: b.chunkName("weights", e)}, Unit: b.unit, Cut: "gather", Axis: Within})
	for stage := range p.stages() {
		if stage != p.stage() {
			b.copyOrCast(p.inShard(weights, stage, e), p.inShard(packed, stage, all))
		}
	}
}

func (b *builder) chunkName(what string, e extent) string {
	return fmt.Sprintf("%s[%d:%d]", b.name(what), e.from, e.to)
}

// reducesInChunks reports whether this micro-batch reduces the head's gradient during its backward pass.
func (r ringBuilder) reducesInChunks() bool {
	return r.plan.chunksHead() && r.reduceTo != r.plan.unreduced()
}

// reduceHead follows the head's backward pass. It reduces the head's gradient, or returns the
// ringBuilder.eachTick that does, or leaves a tied one to lookUpBackward.
func (r ringBuilder) reduceHead() func(int) {
	p := r.plan
	if r.reducesInChunks() {
		return r.inChunks(extent{0, p.Units[r.unit].Len / p.stages()}, r.reduceChunk)
	}
	if !p.Model.Tied {
		r.reduceUnit()
	}
	return nil
}

// unshardedGradient returns the current table's gradient in this micro-batch. No collective reads
// it, but in the peer-visible arena it reuses the memory that Plan.Whole needs there anyway.
func (r ringBuilder) unshardedGradient() device.Tensor {
	p, buf := r.plan, r.gradient(r.unit)
	p.Buffers[buf-1].In = device.Shared
	return p.flat(buf, device.F32, 0, p.Units[r.unit].Len)
}

// reduceChunk reduce-scatters a chunk of the current unit's gradient.
func (r ringBuilder) reduceChunk(e extent) {
	p, gradient, typ := r.plan, r.unshardedGradient(), device.F32
	if p.ReduceType == device.BF16 {
		typ = device.BF16
	}
	packed, all := r.Value("gradient chunk", typ, p.stages()*e.len()), extent{0, e.len()}
	for stage := range p.stages() {
		r.copyOrCastAs(reduceChunkCut, p.inShard(packed, stage, all), p.inShard(gradient, stage, e))
	}
	sum := p.inShard(packed, p.stage(), all)
	r.communicate(reduceChunkCut, &collective.ReduceScatter{Data: packed, Out: sum, Name: r.chunkName("gradient", e)})
	r.accumulate(r.accumulated(p.rows.end).Slice(int64(e.from), sum.Len), sum, r.add && p.rows.between.has(sharded))
}

// lookUp emits a training micro-batch's embedding lookup.
func (r ringBuilder) lookUp(d *model.Decoder) device.Tensor {
	p := r.plan
	if r.enter(0); p.embeddingStaysSharded() || p.shardsLookup() && !r.add {
		return r.lookUpOnShards(p.rows.end)
	}
	return d.Embed(r, p.in).Delta
}

// lookUpBackward emits the lookup's gradient, and the current unit's remaining reductions.
func (r ringBuilder) lookUpBackward(d *model.Decoder, dx device.Tensor) {
	switch p := r.plan; {
	case p.embeddingStaysSharded():
		r.scatterAllRows(dx)
	case p.Model.Tied && r.reducesInChunks():
		r.addLookups(dx)
	default:
		d.EmbedBackward(r, p.in, dx)
		r.reduceUnit()
	}
}

// scatterAllRows computes an untied embedding's gradient from all stages' rows, so that it needs no reduction.
func (r ringBuilder) scatterAllRows(dx device.Tensor) {
	p := r.plan
	ids, rows := r.gatherRows(lookupCut, "token ids", p.in.IDs, p.rows.end), r.gatherRows(lookupCut, "row gradients", dx, p.rows.end)
	gradient := r.unshardedGradient()
	table, add := r.Grad(model.EmbedName)
	if !add {
		r.Emit(lookupCut, &device.Fill{Dst: table, N: int(table.Len)})
	}
	r.Emit(lookupCut, &device.EmbedBackward{DOut: rows, IDs: ids, DTable: table, Rows: int(ids.Len), Dim: p.Model.Hidden, Vocab: p.Model.Vocab})
	if p.rows.between.has(sharded) {
		r.accumulate(r.accumulated(p.rows.end), r.part(gradient, 0, p.rows.end), r.add)
	}
}
