package fsdp

import (
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// The Step.Cut labels of the ring's communication.
const (
	shiftCut = "shift"
	batchCut = "batch.gather"
	loadsCut = "moe.loads"
)

// ringBuilder emits one stage's part of a Pipeline program.
//
// Each micro-batch has a home stage, which gets its embedded rows and its losses. In between,
// its residual stream moves on by one stage per tick, and runs one block per tick from when it
// first reaches stage 0, except at idle hops. The backward pass retraces that route.
//
// All stages emit the same collectives in the same order.
type ringBuilder struct{ *builder }

// task is the work of one tick: a block, on a half of the micro-batch of stage home.
type task struct{ layer, home, half int }

// blockFunc emits a task's forward or backward pass. x and the result are the residual stream or its gradient.
type blockFunc func(t task, x device.Tensor) device.Tensor

// ticks returns the number of ticks in a forward pass. The last micro-batch starts stages−1 ticks late.
func (o *Options) ticks() int { return o.hopOf(o.Model.Layers-1) + o.stages() }

// workAt returns the home of the micro-batch that this stage holds at a tick, and the block to run
// on it, or −1 if the stage is idle.
func (o *Options) workAt(tick int) (layer, home int) {
	n := o.stages()
	start := (tick + n - o.stage()) % n // the tick at which this micro-batch runs block 0
	return o.blockAt(tick - start), (n - start) % n
}

// wayHome returns the fewest shifts that take every micro-batch home after the last tick, and their direction.
func (o *Options) wayHome() (shifts, by int) {
	n := o.stages()
	ahead := (o.ticks() - 1) % n
	if ahead < n-ahead {
		return ahead, -1
	}
	return n - ahead, 1
}

// directions returns the direction of each shift of a forward pass. Shift i follows tick i, if there is one.
func (o *Options) directions() []int {
	shifts, by := o.wayHome()
	return append(slices.Repeat([]int{1}, o.ticks()-1), slices.Repeat([]int{by}, shifts)...)
}

// forward takes the halves of this stage's embedded micro-batch through all blocks, and returns the
// last one's outputs.
func (r ringBuilder) forward(xs []device.Tensor, block blockFunc) []device.Tensor {
	by := r.plan.directions()
	for tick := 0; tick <= len(by); tick++ {
		for half := range xs {
			if t, ok := r.beginTask(tick, half, 0); ok {
				r.onFilledRows(half, func() { xs[half] = block(t, xs[half]) })
			}
			if tick < len(by) {
				r.onFilledRows(half, func() { xs[half] = r.shift(xs[half], by[tick], "activations", tick+1) })
			}
		}
	}
	return xs
}

// backward is the mirror image of forward, down to block first. If that is 0, it returns the
// gradient of this stage's embedded micro-batch.
func (r ringBuilder) backward(dxs []device.Tensor, first int, block blockFunc) []device.Tensor {
	if first == r.plan.Model.Layers {
		return dxs
	}
	by := r.plan.directions()
	firstTick := r.plan.hopOf(first)
	for tick := len(by); tick >= firstTick; tick-- {
		for half := range dxs {
			emitDeferred := func() {}
			if t, ok := r.beginTask(tick, half, first); ok {
				r.onFilledRows(half, func() { dxs[half] = block(t, dxs[half]) })
				emitDeferred = r.deferWeightGradients()
			}
			if tick > firstTick {
				r.onFilledRows(half, func() { dxs[half] = r.shift(dxs[half], -by[tick-1], "activation gradients", tick-1) })
			}
			emitDeferred()
		}
	}
	return dxs
}

// beginTask enters the block that this stage runs at a tick, in a pass that skips the blocks below
// first. It returns false if the stage is idle.
func (r ringBuilder) beginTask(tick, half, first int) (t task, ok bool) {
	layer, home := r.plan.workAt(tick)
	if layer < first {
		return t, false
	}
	r.enter(1 + layer)
	return task{layer, home, half}, true
}

// shift sends x to the next stage (by 1) or the previous one (by −1), and returns what arrives for a tick.
func (r ringBuilder) shift(x device.Tensor, by int, what string, tick int) device.Tensor {
	out := r.Value("received "+what, x.Type, int(x.Len))
	r.communicate(shiftCut, &collective.Shift{Data: x, Out: out, By: by, Name: fmt.Sprintf("%s for tick %d", what, tick)})
	return out
}

// communicate emits a collective of the ring. They share one stream, so that none competes with a
// shift for the link. unused names results that may stay partly unread.
func (r ringBuilder) communicate(cut string, op collective.Op, unused ...string) {
	defer r.on(Reducing)()
	r.step(Step{Op: op, Unit: r.unit, Cut: cut, Axis: Within, unused: unused})
}

// output returns the one tensor that a block sends: the sum of s, rounded as the next norm would round
// it. Before a split head, it is the final norm of that sum instead, which backward differentiates.
func (r ringBuilder) output(d *model.Decoder, layer int, s model.Stream) (x device.Tensor, backward func(dx device.Tensor) device.Tensor) {
	if r.plan.splitsTables() && layer == d.Layers-1 {
		return d.FinalNorm(r, s)
	}
	x = r.Value("output", s.Delta.Type, int(s.Delta.Len))
	r.Emit("residual", &device.ReduceSum{Srcs: []device.Tensor{s.Residual, s.Delta}, Dst: x, N: int(x.Len)})
	return x, func(dx device.Tensor) device.Tensor { return dx }
}

// gatherInputs uploads the staged buffer of which t is a field, and all-gathers it. The result
// returns a home stage's copy of any of its fields.
func (r ringBuilder) gatherInputs(t device.Tensor) func(home int, field device.Tensor) device.Tensor {
	p, inputs := r.plan, r.plan.letterOf(t)
	r.upload(inputs)
	all := r.Value("inputs of all stages", inputs.Type, p.stages()*int(inputs.Len))
	own := p.ownPart(all)
	r.Emit(batchCut, &device.Copy{Src: inputs, Dst: own, N: int(own.Len)})
	r.communicate(batchCut, &collective.AllGather{Own: own, Data: all, Name: "inputs"}, "Data")
	return func(home int, field device.Tensor) device.Tensor {
		if !field.Absent() {
			field.Buf, field.Off = all.Buf, int64(home)*inputs.Bytes()+field.Off
		}
		return field
	}
}

// gatherBatches is gatherInputs for a micro-batch. The result returns a task's inputs. They have no
// Order, because only the home stage knows which rows have a target.
func (r ringBuilder) gatherBatches() func(task) model.Inputs {
	p := r.plan
	ofStage, deepstack := r.gatherInputs(p.in.IDs), r.gatherDeepstack(p.in.Images)
	return func(t task) model.Inputs {
		in := p.in
		in.Order, in.Slot = device.Tensor{}, device.Tensor{}
		if t.layer == p.Model.Layers-1 {
			in.Counted = p.unorderedTargets
		}
		for _, field := range p.inputsWith(blocksRead, &in) {
			*field = p.inHalf(ofStage(t.home, *field), t.half)
		}
		if p.hasImages() {
			in.Pos, in.Images = p.tower.rowNumbers.Slice(0, in.Start.Len), deepstack(t.home)
			for i, features := range in.Images.Deepstack {
				in.Images.Deepstack[i] = p.inHalf(features, t.half)
			}
		}
		return in
	}
}

// headLoss emits the LM head on the rows of the last block's output that have a target. With
// backward, it returns the output's gradient.
func (r ringBuilder) headLoss(d *model.Decoder, halves []device.Tensor, backward bool) []device.Tensor {
	p, rows := r.plan, d.Rows()
	r.enter(d.HeadUnit())
	x, dh := r.join(halves, true), device.Tensor{}
	trained := r.Value("x.trained", x.Type, int(x.Len))
	gather := &device.GatherRows{Src: x, Index: p.in.Order, Dst: trained, Rows: rows, Dim: d.Hidden, SrcRows: rows}
	if p.splitsTables() {
		r.Emit("rows.gather", gather) // all rows, because collectives send whole chunks
		dh = r.splitHeadLoss(trained, backward)
	} else {
		end := r.OnRows(0, rows)
		r.Emit("rows.gather", gather)
		dh = d.HeadLoss(r, p.in, model.Stream{Delta: trained}, p.loss, backward)
		end()
	}
	if !backward {
		return nil
	}
	dx, end := r.Value("dx.all", x.Type, int(x.Len)), r.OnRows(0, rows)
	r.Emit("rows.scatter", &device.ScatterRows{Src: dh, Slot: p.in.Slot, Dst: dx, Rows: rows, Dim: d.Hidden, DstRows: rows})
	end()
	return r.halve(dx)
}

// evaluation emits Plan.Evaluation.
func (r ringBuilder) evaluation() {
	p := r.plan
	whole, inputs := p.decoder(p.Seqs, p.SeqLen), r.gatherBatches()
	xs := r.forward(r.halve(r.lookUp(whole, p.in.IDs, p.in.Images)), func(t task, x device.Tensor) device.Tensor {
		d, in := p.halfDecoder(t.half), inputs(t)
		s, _ := d.Block(r, t.layer, in, model.Stream{Delta: x})
		in.Images.AddDeepstack(r, t.layer, s)
		x, _ = r.output(d, t.layer, s)
		return x
	})
	r.headLoss(whole, xs, false)
	r.download(p.loss)
}

// microBatch emits the forward and backward pass of one micro-batch per stage.
func (r ringBuilder) microBatch() {
	p := r.plan
	whole := p.decoder(p.Seqs, p.SeqLen)
	inputs := r.gatherBatches()
	loads := r.zeroLoads()
	var recompute [][]recomputation
	for half := range p.halves() {
		recompute = append(recompute, p.recomputations(p.halfDecoder(half)))
	}
	deepstack := deepstackGradients{r, map[int]device.Tensor{}}
	backward := map[task]func(dx device.Tensor) device.Tensor{}

	xs := r.forward(r.halve(r.lookUp(whole, p.in.IDs, p.in.Images)), func(t task, x device.Tensor) device.Tensor {
		d, in := p.halfDecoder(t.half), inputs(t)
		counting := in // not in a recomputation
		if n := int64(d.Layers * d.Experts.Count); n > 0 {
			counting.Loads = loads.Slice(int64(t.home*len(recompute)+t.half)*n, n)
		}
		s, acts := d.Block(r, t.layer, counting, model.Stream{Delta: x})
		in.Images.AddDeepstack(r, t.layer, s)
		x, outputBackward := r.output(d, t.layer, s)
		backward[t] = func(dx device.Tensor) device.Tensor {
			dx = outputBackward(dx)
			deepstack.collect(t, dx)
			if again := recompute[t.half][t.layer]; again != nil {
				acts = again(r, t.layer, in, acts)
			}
			return d.BlockBackward(r, t.layer, in, acts, dx)
		}
		return x
	})
	if !loads.Absent() {
		r.communicate(loadsCut, &collective.AllToAll{Data: loads, Out: p.loads, Name: "expert loads"})
	}
	dxs := r.headLoss(whole, xs, true)
	dxs = r.backward(dxs, p.firstTrainedBlock(), func(t task, dx device.Tensor) device.Tensor { return backward[t](dx) })
	r.begin(p.adapterUnit) // or the embedding's unit
	r.zeroRemoteAdapters()
	dx := r.join(r.zeroPadding(dxs), false)
	r.keepFeatureGradient(0, dx)
	deepstack.scatter()
	r.lookUpBackward(whole, dx)
	r.reduceUnit(whole.HeadUnit()) // a trained final norm beside a frozen head
	r.reduceAdapters()
	r.download(p.loss)
	if !loads.Absent() {
		r.download(p.loads)
	}
}

// zeroLoads returns zeroed expert loads, [home,half,layer,expert], for this stage's blocks to fill in.
// They are absent in a dense model.
func (r ringBuilder) zeroLoads() (loads device.Tensor) {
	if n := int(r.plan.loads.Len); n > 0 {
		loads = r.Value("expert loads by home stage", device.I32, n)
		r.step(Step{Op: &device.Fill{Dst: loads, N: n}, Cut: loadsCut, unused: []string{"Dst"}})
	}
	return loads
}

// zeroRemoteAdapters zeroes the gradients of other stages' adapters in a step's first micro-batch,
// so that the usual reduction yields their owners' values.
func (r ringBuilder) zeroRemoteAdapters() {
	slots := r.plan.remoteAdapters()
	if len(slots) == 0 {
		return
	}
	gradient := r.gradient(r.unit)
	for i := 0; i < len(slots) && !r.add; {
		run := extent{slots[i].Off, slots[i].Off}
		for ; i < len(slots) && slots[i].Off == run.to; i++ {
			run.to += slots[i].Len()
		}
		r.Emit("reduce", &device.Fill{Dst: r.plan.flat(gradient, device.F32, run.from, run.len()), N: run.len()})
	}
}
