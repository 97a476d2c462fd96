package fsdp

import (
	"fmt"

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
// Each micro-batch has a home stage, which runs its embedding lookup and its LM head. In between,
// its residual stream moves on by one stage per tick, and runs one block per tick from when it
// first reaches stage 0. The backward pass retraces that route.
//
// All stages emit the same collectives in the same order.
type ringBuilder struct {
	*builder
	// eachTick, if set, emits communication that overlaps a pass's i-th tick, counted in running order.
	eachTick func(i int)
}

// blockFunc emits a block's forward or backward pass for the micro-batch of stage home. x and the
// result are the residual stream or its gradient.
type blockFunc func(layer, home int, x device.Tensor) device.Tensor

// ticks returns the number of ticks in a forward pass. The last micro-batch starts stages−1 ticks late.
func (o *Options) ticks() int { return o.Model.Layers + o.stages() - 1 }

// workAt returns the home of the micro-batch that this stage holds at a tick, and the block to run
// on it. The stage is idle if the model has no such block.
func (o *Options) workAt(tick int) (layer, home int) {
	n := o.stages()
	start := (tick + n - o.stage()) % n // the tick at which this micro-batch runs block 0
	return tick - start, (n - start) % n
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

// forward takes this stage's embedded micro-batch x through all blocks, and returns the last one's output.
func (r ringBuilder) forward(x device.Tensor, block blockFunc) device.Tensor {
	ticks := r.plan.ticks()
	for tick := range ticks {
		if tick > 0 {
			x = r.shift(x, 1, "activations", tick)
		}
		x = r.runTick(tick, tick, 0, x, block)
	}
	shifts, by := r.plan.wayHome()
	for i := range shifts {
		x = r.shift(x, by, "activations", ticks+i)
	}
	return x
}

// backward is the mirror image of forward, down to block first. If that is 0, it returns the
// gradient of this stage's embedded micro-batch.
func (r ringBuilder) backward(dx device.Tensor, first int, block blockFunc) device.Tensor {
	if first == r.plan.Model.Layers {
		return dx
	}
	last := r.plan.ticks() - 1
	shifts, by := r.plan.wayHome()
	for i := shifts - 1; i >= 0; i-- {
		dx = r.shift(dx, -by, "activation gradients", last+i)
	}
	for tick := last; tick >= first; tick-- {
		if tick < last {
			dx = r.shift(dx, -1, "activation gradients", tick)
		}
		dx = r.runTick(last-tick, tick, first, dx, block)
	}
	return dx
}

// runTick emits the i-th tick of a pass that skips the blocks below first. An idle stage returns x.
func (r ringBuilder) runTick(i, tick, first int, x device.Tensor, block blockFunc) device.Tensor {
	if r.eachTick != nil {
		r.eachTick(i)
	}
	layer, home := r.plan.workAt(tick)
	if layer < first || layer >= r.plan.Model.Layers {
		return x
	}
	r.enter(1 + layer)
	return block(layer, home, x)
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

// sum adds the two terms of a block's output, so that one tensor is sent. The next norm would
// round their sum in the same way.
func (r ringBuilder) sum(s model.Stream) device.Tensor {
	x := r.Value("output", s.Delta.Type, int(s.Delta.Len))
	r.Emit("residual", &device.ReduceSum{Srcs: []device.Tensor{s.Residual, s.Delta}, Dst: x, N: int(x.Len)})
	return x
}

// gatherInputs uploads the staged buffer of which t is a field, and all-gathers it. The result
// returns a home stage's copy of any of its fields.
func (r ringBuilder) gatherInputs(t device.Tensor) func(home int, field device.Tensor) device.Tensor {
	p, inputs := r.plan, r.plan.letterOf(t)
	r.upload(inputs)
	all := r.Value("inputs of all stages", inputs.Type, p.stages()*int(inputs.Len))
	own := all.Slice(int64(p.stage())*inputs.Len, inputs.Len)
	r.Emit(batchCut, &device.Copy{Src: inputs, Dst: own, N: int(own.Len)})
	r.communicate(batchCut, &collective.AllGather{Own: own, Data: all, Name: "inputs"}, "Data")
	return func(home int, field device.Tensor) device.Tensor {
		if !field.Absent() {
			field.Buf, field.Off = all.Buf, int64(home)*inputs.Bytes()+field.Off
		}
		return field
	}
}

// gatherBatches is gatherInputs for a micro-batch. The result returns a block's inputs. They have no
// Order, because only the home stage knows its row-count bucket.
func (r ringBuilder) gatherBatches() func(layer, home int) model.Inputs {
	p, in := r.plan, r.plan.in
	of := r.gatherInputs(in.IDs)
	return func(layer, home int) model.Inputs {
		counted := in.Counted
		if layer == p.Model.Layers-1 {
			counted = p.unorderedTargets
		}
		return model.Inputs{
			Start: of(home, in.Start), End: of(home, in.End), Pos: of(home, in.Pos), Links: of(home, in.Links), Counted: of(home, counted),
			Depth: in.Depth, Cos: in.Cos, Sin: in.Sin,
		}
	}
}

// headLoss emits the LM head on the rows of x that have a target. With backward, it returns x's gradient.
func (r ringBuilder) headLoss(d *model.Decoder, x device.Tensor, backward bool) (dx device.Tensor) {
	p, rows := r.plan, d.Rows()
	r.enter(d.HeadUnit())
	defer r.OnRows(0, rows)()
	trained := r.Value("x.trained", x.Type, int(x.Len))
	r.Emit("rows.gather", &device.GatherRows{Src: x, Index: p.in.Order, Dst: trained, Rows: rows, Dim: d.Hidden, SrcRows: rows})
	if dh := d.HeadLoss(r, p.in, model.Stream{Delta: trained}, p.loss, backward); backward {
		dx = r.Value("dx.all", x.Type, int(x.Len))
		r.Emit("rows.scatter", &device.ScatterRows{Src: dh, Slot: p.in.Slot, Dst: dx, Rows: rows, Dim: d.Hidden, DstRows: rows})
	}
	return dx
}

// evaluation emits Plan.Evaluation.
func (r ringBuilder) evaluation() {
	p := r.plan
	d, inputs := p.decoder(p.Seqs, p.SeqLen), r.gatherBatches()
	r.enter(0)
	x := r.forward(d.Embed(r, p.in).Delta, func(layer, home int, x device.Tensor) device.Tensor {
		s, _ := d.Block(r, layer, inputs(layer, home), model.Stream{Delta: x})
		return r.sum(s)
	})
	r.headLoss(d, x, false)
	r.download(p.loss)
}

// microBatch emits the forward and backward pass of one micro-batch per stage.
func (r ringBuilder) microBatch() {
	p := r.plan
	d, inputs, loads := p.decoder(p.Seqs, p.SeqLen), r.gatherBatches(), r.zeroLoads()
	acts, recompute := map[[2]int]model.Acts{}, p.recomputations(d)

	r.eachTick = r.gatherHead()
	x := r.forward(r.lookUp(d), func(layer, home int, x device.Tensor) device.Tensor {
		in := inputs(layer, home)
		if n := loads.Len / int64(p.stages()); n > 0 {
			in.Loads = loads.Slice(int64(home)*n, n)
		}
		s, a := d.Block(r, layer, in, model.Stream{Delta: x})
		acts[[2]int{layer, home}] = a
		return r.sum(s)
	})
	if !loads.Absent() {
		r.communicate(loadsCut, &collective.AllToAll{Data: loads, Out: p.loads, Name: "expert loads"})
	}
	dx := r.headLoss(d, x, true)

	r.eachTick = r.reduceHead()
	dx = r.backward(dx, p.firstTrainedBlock(), func(layer, home int, dx device.Tensor) device.Tensor {
		in, a := inputs(layer, home), acts[[2]int{layer, home}]
		if recompute[layer] != nil {
			a = recompute[layer](r, layer, in, a)
		}
		return d.BlockBackward(r, layer, in, a, dx)
	})
	r.begin(p.trained[0].index) // the embedding's or the adapter's unit
	r.zeroRemoteAdapters()
	r.lookUpBackward(d, dx)
	if r.download(p.loss); !loads.Absent() {
		r.download(p.loads)
	}
}

// zeroLoads returns zeroed expert loads, [home,layer,expert], for this stage's blocks to fill in.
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
