package fsdp

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// Unless both are frozen, a Pipeline splits its tables, the embedding and the LM head, by
// vocabulary. Each stage has the rows of shardTokens tokens, with their gradient and optimizer state,
// and applies them to all stages' micro-batches. Only activations are sent.
//
// This file has the placement and the lookup; pipeline_head.go has the head.

// splitsTables reports whether the tables are split by vocabulary.
func (o *Options) splitsTables() bool {
	return o.usesRing() && (o.Trains(model.EmbedName) || o.Trains(o.Model.HeadName()))
}

// tableShards returns the placement of the split tables.
func (p *Plan) tableShards() spread { return p.Units[0].rows.end }

// shardTokens returns the rows of a stage's shard of a table. It is a multiple of 8, as tensor cores
// need. Rows beyond the vocabulary are the unit's padding, and stay zero.
func (o *Options) shardTokens() int { return roundUp(o.Model.Vocab, 8*o.stages()) / o.stages() }

// modelUnits returns the model's units. A split table is alone in its unit, so that shards end at
// rows; the final norm then belongs to the last block.
func (o *Options) modelUnits() []model.Unit {
	units := o.Model.Units()
	if o.splitsTables() {
		head, last := &units[o.Model.HeadUnit()], &units[o.Model.Layers]
		head.Params, last.Params = head.Params[:1], append(last.Params, head.Params[1:]...)
	}
	return units
}

// lookUp emits the embedding lookup of this stage's ids.
func (r ringBuilder) lookUp(d *model.Decoder, ids device.Tensor, images model.ImageRows) device.Tensor {
	r.enter(0)
	if !r.plan.splitsTables() {
		return d.Embed(r, model.Inputs{IDs: ids, Images: images}).Delta
	}
	x := r.lookUpOnShards(ids, r.plan.tableShards())
	images.Insert(r, x)
	return x
}

// lookUpBackward emits the lookup's gradient. A split table's shard takes its rows from all stages' dx.
func (r ringBuilder) lookUpBackward(d *model.Decoder, dx device.Tensor) {
	p := r.plan
	if !p.Trains(model.EmbedName) {
		d.EmbedBackward(r, p.in, dx)
		return
	}
	p.in.Images.InsertBackward(r, dx)
	ids, rows := r.gatherRows(lookupCut, "token ids", p.in.IDs, p.tableShards()), r.gatherRows(lookupCut, "row gradients", dx, p.tableShards())
	shard, add := r.Grad(model.EmbedName)
	if !add {
		r.Emit("embed.back", &device.Fill{Dst: shard, N: int(shard.Len)})
	}
	r.Emit("embed.back", &device.EmbedBackward{
		DOut: rows, IDs: ids, DTable: shard, Rows: int(ids.Len), Dim: p.Model.Hidden, Vocab: p.Model.Vocab,
		Sharded: true, FirstRow: p.stage() * p.shardTokens(),
	})
}

// broadcastShards emits the copy of the current split table's master weights to whole, which it moves
// to host memory. The device needs room for only one shard at a time.
func (b *builder) broadcastShards(whole device.Tensor) {
	p := b.plan
	p.offload(true, whole)
	n := whole.Len / int64(p.stages())
	for stage := range p.stages() {
		shard := b.Value("shard of the weights", device.F32, int(n))
		b.broadcastMaster(shard, stage)
		b.copyOrCast(whole.Slice(int64(stage)*n, n), shard)
	}
}
