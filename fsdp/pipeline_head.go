package fsdp

import (
	"cmp"
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// A split LM head runs in chunks of Options.HeadRows rows from every stage. For each chunk, the stages
//
//  1. all-gather its normalized rows, and compute their own tokens' logits;
//  2. all-gather three statistics per row, from which each gets the loss and its logits' gradient;
//  3. reduce-scatter the rows' gradient in fp32, during the GEMM of the head's own gradient.
//
// The gathered rows are interleaved: row i of stage s becomes row i·stages + s. Each stage has its
// rows with a target first, so a row-count bucket is a prefix of them. The ranks agree on the largest
// bucket, and skip the chunks beyond it together.

// headCut labels the communication of a split head.
const headCut = "head.exchange"

// headChunk holds the rows [first,first+rows) of all stages, stage by stage.
type headChunk struct {
	first, rows         int
	x, targets, weights device.Tensor // weights is absent unless the head's gradient needs it
}

// of returns this stage's rows of the chunk in t, which has width elements per row.
func (c headChunk) of(t device.Tensor, width int) device.Tensor {
	return t.Slice(int64(c.first*width), int64(c.rows*width))
}

// splitHeadLoss is model.Decoder.HeadLoss for a split head, after the final norm. x has this stage's
// rows in the order of Inputs.Order, and so has the result.
func (r ringBuilder) splitHeadLoss(x device.Tensor, backward bool) (dx device.Tensor) {
	p := r.plan
	forward := func(loss device.Tensor) { r.headChunks(x, loss, device.Tensor{}) }
	applyTemperature := func(cut string, t device.Tensor) {
		if factor := 1 / cmp.Or(p.Temperature, 1); factor != 1 {
			r.Emit(cut, &device.Scale{X: t, N: int(t.Len), Factor: float32(factor)})
		}
	}
	if backward || r.tempered {
		applyTemperature("head.temperature", x)
	}
	if !backward {
		forward(p.loss)
		return dx
	}
	weigh := r.WeightRows(forward)
	dx = r.Value("head.dx", x.Type, int(x.Len))
	r.headChunks(x, p.loss, dx)
	defer r.OnRows(0, p.Seqs*p.SeqLen)()
	if weigh != nil {
		dx = weigh("head.dx.weighted", dx)
	}
	applyTemperature("head.temperature.back", dx)
	return dx
}

// headChunks emits the losses of x's rows, and their backward pass if dx is present. Each chunk is
// gathered while the one before it computes.
func (r ringBuilder) headChunks(x, loss, dx device.Tensor) {
	p := r.plan
	all, size := p.Seqs*p.SeqLen, p.headRows()
	gather := func(first int) headChunk {
		defer r.inChunk(first)()
		c := headChunk{first: first, rows: min(size, all-first)}
		c.x = r.gatherRows(headCut, "normalized rows", c.of(x, p.Model.Hidden), p.tableShards())
		c.targets = r.gatherRows(headCut, "targets", c.of(p.in.Targets, 1), p.tableShards())
		if weights := p.rowWeights.weights; !weights.Absent() && !dx.Absent() {
			c.weights = r.gatherRows(headCut, "row weights", c.of(weights, 1), p.tableShards())
		}
		return c
	}
	for first, next := 0, gather(0); first < all; first += size {
		c := next
		if first+size < all {
			next = gather(first + size)
		}
		r.headChunk(c, loss, dx)
	}
}

// inChunk is OnRows for steps that cannot run on fewer rows. They run whole if the row-count bucket
// reaches the chunk that begins at row first.
func (r ringBuilder) inChunk(first int) (end func()) { return r.OnRows(first, 1) }

// headChunk emits one chunk's part of headChunks.
func (r ringBuilder) headChunk(c headChunk, loss, dx device.Tensor) {
	defer r.OnRows(c.first, c.rows)()
	p, stages := r.plan, r.plan.stages()
	rows := c.rows * stages
	width := p.shardTokens()
	hidden := p.Model.Hidden
	interleaved, byStage := p.transposition(stages, c.rows), p.transposition(c.rows, stages)
	interleave := func(name string, t device.Tensor) device.Tensor {
		out := r.Value(name, t.Type, int(t.Len))
		r.Emit("head.rows", &device.GatherRows{Src: t, Index: interleaved, Dst: out, Rows: rows, Dim: int(t.Len) / rows, SrcRows: rows})
		return out
	}
	communicate := func(op collective.Op) {
		defer r.inChunk(c.first)()
		r.communicate(headCut, op)
	}

	x := interleave("head.x", c.x)
	targets := interleave("head.targets", c.targets)
	head := r.Weight(p.Model.HeadName())
	logits := r.Value("head.logits", p.Type, rows*width)
	r.Emit("head.logits", &device.MatMul{A: x, B: head, C: logits, M: rows, N: width, K: hidden, TransB: true})
	stats := r.Value("head.statistics", device.F32, stages*rows*device.ShardStats)
	r.Emit("head.loss", &device.ShardSoftmax{
		Logits: logits, Targets: targets, Stats: p.ownPart(stats), Rows: rows, Width: width, Shard: p.stage(), Vocab: p.Model.Vocab,
	})
	bits := stats
	bits.Type = device.I32 // rows beyond the bucket are undefined, and must not look like NaNs
	communicate(&collective.AllGather{Own: p.ownPart(bits), Data: bits, Name: r.name("softmax statistics")})
	merge := &device.ShardLoss{
		Stats: stats, Targets: targets, Loss: r.Value("head.losses", device.F32, rows),
		Rows: rows, Width: width, Shard: p.stage(), Shards: stages, Vocab: p.Model.Vocab,
	}
	if !dx.Absent() {
		merge.Logits, merge.Scale = logits, p.in.Scale
	}
	r.Emit("head.loss", merge)
	r.Emit("head.loss", &device.GatherRows{
		Src: merge.Loss, Index: p.ownPart(byStage), Dst: c.of(loss, 1), Rows: c.rows, Dim: 1, SrcRows: rows,
	})
	if dx.Absent() {
		return
	}

	term, terms := r.Value("head.dx.partial", device.F32, rows*hidden), r.Value("head.dx.by stage", device.F32, rows*hidden)
	r.Emit("head.back", &device.MatMul{A: logits, B: head, C: term, M: rows, N: hidden, K: width})
	r.Emit("head.back", &device.ScatterRows{Src: term, Slot: byStage, Dst: terms, Rows: rows, Dim: hidden, DstRows: rows})
	communicate(&collective.ReduceScatter{Data: terms, Out: p.ownPart(terms), Name: r.name("row gradients")})
	if !c.weights.Absent() {
		r.Emit("head.scale", &device.ScaleRows{X: x, Weights: interleave("head.weights", c.weights), Out: x, Rows: rows, Dim: hidden})
	}
	if p.Trains(p.Model.HeadName()) {
		gradient, add := r.Grad(p.Model.HeadName())
		r.Emit("head.back", &device.MatMul{A: logits, B: x, C: gradient, M: width, N: hidden, K: rows, TransA: true, Accumulate: add})
	}
	defer r.inChunk(c.first)()
	r.copyOrCastAs("head.back", c.of(dx, hidden), p.ownPart(terms))
}

// splitLogits emits the logits of x's rows last, [len(last),Vocab]. Each stage computes its tokens'
// logits for all stages' rows, and an all-to-all returns them.
func (r ringBuilder) splitLogits(x, last, logits device.Tensor) {
	p := r.plan
	stages := p.stages()
	wanted := int(last.Len)
	width := p.shardTokens()
	hidden := p.Model.Hidden
	own := r.Value("head.last", x.Type, wanted*hidden)
	r.Emit("head.last", &device.GatherRows{Src: x, Index: last, Dst: own, Rows: wanted, Dim: hidden, SrcRows: int(x.Len) / hidden})
	all, n := r.gatherRows(headCut, "last rows", own, p.tableShards()), stages*wanted*width
	sent, received := r.Value("head.logits", device.F32, n), r.Value("head.logits.by shard", device.F32, n)
	r.Emit("head.logits", &device.MatMul{
		A: all, B: r.Weight(p.Model.HeadName()), C: sent, M: stages * wanted, N: width, K: hidden, TransB: true,
	})
	r.communicate(headCut, &collective.AllToAll{Data: sent, Out: received, Name: "logits"})
	piece := width // the longest run of logits that crosses neither a shard's nor the vocabulary's end
	for rest := p.Model.Vocab; rest > 0; {
		piece, rest = rest, piece%rest
	}
	perRow, perShard := p.Model.Vocab/piece, width/piece
	index := p.indexTable(fmt.Sprint("logits of ", wanted, " rows by shard"), wanted*perRow, func(i int) int {
		row, k := i/perRow, i%perRow
		return (k/perShard*wanted+row)*perShard + k%perShard
	})
	r.Emit("head.logits", &device.GatherRows{Src: received, Index: index, Dst: logits, Rows: wanted * perRow, Dim: piece, SrcRows: n / piece})
}

// ownPart returns this stage's part of t, which has an equal part for each stage.
func (p *Plan) ownPart(t device.Tensor) device.Tensor {
	n := t.Len / int64(p.stages())
	return t.Slice(int64(p.stage())*n, n)
}

// transposition returns the GatherRows index that turns an array of [a,b] rows into one of [b,a].
func (p *Plan) transposition(a, b int) device.Tensor {
	return p.indexTable(fmt.Sprintf("transposition of %d x %d rows", a, b), a*b, func(i int) int { return i%a*b + i/a })
}
