package fsdp

import (
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
)

// Compression selects the formats in which ranks exchange weights and gradients. An empty format
// is "none".
type Compression struct {
	Weights   string `yaml:"weights" default:"none" enum:"none,int8,int4" help:"All-gather each step's change of the weights in this format, instead of the weights. Needs weights that stay gathered: shard_optimizer, shard_grad_op, keep_gathered or, across nodes only, hybrid_full_shard."`
	Gradients string `yaml:"gradients" default:"none" enum:"none,int8" help:"Reduce gradients in this format instead of reduce_dtype."`
}

// formatBits gives the width of each format's codes.
var formatBits = map[string]int{"": 0, "none": 0, "int8": 8, "int4": 4}

// deltaBits returns the width of the weight deltas, or 0 if the plan sends none.
func (o *Options) deltaBits() int {
	if !o.Train || o.Mesh.Size() == 1 {
		return 0
	}
	return formatBits[o.Compress.Weights]
}

// gradientBits returns the width of the quantized gradients, or 0 if the plan sends none.
func (o *Options) gradientBits() int {
	if !o.Train || o.Mesh.Size() == 1 {
		return 0
	}
	return formatBits[o.Compress.Gradients]
}

// narrowsGradients reports whether reductions work on a smaller copy of the fp32 gradient.
func (o *Options) narrowsGradients() bool { return o.ReduceType == device.BF16 || o.gradientBits() > 0 }

// CheckCompression returns an error if the other options rule out o.Compress. The error starts
// with the key at fault, relative to Sharding.
func (o *Options) CheckCompression() error {
	c := o.Compress
	weights, known := formatBits[c.Weights]
	if !known {
		return fmt.Errorf("compress.weights: %q is not one of none, int8, int4", c.Weights)
	}
	gradients, known := formatBits[c.Gradients]
	if !known || gradients == 4 {
		return fmt.Errorf("compress.gradients: %q is not one of none, int8", c.Gradients)
	}
	const lora = "cannot be combined with LoRA, which sends only the adapters; set it to none"
	switch rows := o.row(); {
	case o.Adapter != nil && weights > 0:
		return errors.New("compress.weights: " + lora)
	case o.Adapter != nil && gradients > 0:
		return errors.New("compress.gradients: " + lora)
	case weights == 0:
	case o.Parts != nil:
		return errors.New("compress.weights: cannot be combined with train.freeze or train.unfreeze; set it to none")
	case o.Images.Train:
		return errors.New("compress.weights: cannot be combined with train.vision.train; set it to none")
	case o.Optimizer.Stochastic:
		return errors.New("compress.weights: cannot be combined with train.optimizer.stochastic_rounding; turn one of them off")
	case o.Offload.parameters():
		return fmt.Errorf("compress.weights: cannot be combined with offload: %s, because it updates the compute weights on the device; set offload to none or optimizer", o.Offload)
	case o.Mesh.Size() == 1 || rows.params != rows.end:
	case rows.params.has(sharded):
		return fmt.Errorf("compress.weights: %s keeps no gathered weights to update on the mesh %v; set keep_gathered: true, or the strategy auto, shard_optimizer or shard_grad_op", o.Strategy, o.Mesh)
	default:
		return fmt.Errorf("compress.weights: %s sends no weights on the mesh %v; set it to none, or the strategy to auto, shard_optimizer or shard_grad_op", o.Strategy, o.Mesh)
	}
	return nil
}

// Weight deltas. The owner of a shard quantizes the difference between its master weights and the
// compute weights, and every replica adds the same decoded difference. What quantization loses
// stays in that difference, and is sent in a later step.

// sendDelta replaces the cast and the all-gather of the current unit's updated master weights.
func (b *builder) sendDelta(master device.Tensor) {
	p := b.plan
	quantize := &device.Quantize{
		Src: master, Base: p.copied(b.unit, p.held(p.Units[b.unit].Len, p.rows.end)), Dst: p.trainedUnit(b.unit).pending,
		N: int(master.Len), Bits: p.deltaBits(),
	}
	if !quantize.Dst.Absent() {
		b.Emit("update", quantize)
		return
	}
	var all device.Tensor
	all, quantize.Dst = b.codes("weight deltas", p.deltaBits(), p.rows.params, p.rows.end)
	b.Emit("update", quantize)
	if p.Overlap {
		defer b.on(Gathering)()
	}
	b.applyDeltas(all)
}

// sendPendingDelta all-gathers and applies the deltas that Update left to a later program. It clears
// them, because that all-gather is repeated after an evaluation.
func (b *builder) sendPendingDelta() {
	p := b.plan
	all, own := b.codes("weight deltas", p.deltaBits(), p.rows.params, p.rows.end)
	b.useAxisStream(Across)
	b.copyOrCast(own, p.trainedUnit(b.unit).pending)
	b.clearPendingDelta()
	b.applyDeltas(all)
}

func (b *builder) clearPendingDelta() {
	if t := b.plan.trainedUnit(b.unit).pending; !t.Absent() {
		b.Emit("gather", &device.Fill{Dst: t, N: int(t.Len)})
	}
}

// applyDeltas all-gathers the deltas, and adds those of the other ranks to the compute weights.
func (b *builder) applyDeltas(all device.Tensor) {
	p := b.plan
	bits := b.plan.deltaBits()
	length := b.plan.Units[b.unit].Len
	need := p.held(length, p.rows.params)
	b.gatherCodes("gather", "weight deltas", all, bits, p.rows.end, p.rows.params)
	b.useAxisStream(Within)
	if b.ahead && !p.rows.params.has(sharded) { // no all-gather needs the result, so keep the link busy
		b.stream, b.ahead = Computing, false
	}
	for _, e := range need.without(p.held(length, p.rows.end)) {
		src := all.Slice(int64(device.QuantizedLen(e.from-need.from, bits)), int64(device.QuantizedLen(e.len(), bits)))
		b.Emit("gather", &device.Dequantize{Src: src, Dst: p.copied(b.unit, e), N: e.len(), Bits: bits, Parts: 1, Accumulate: true})
	}
}

// codes returns a buffer for the current unit's quantized vector under placement sp, and its range
// under the finer placement part.
func (b *builder) codes(name string, bits int, sp, part spread) (all, own device.Tensor) {
	p := b.plan
	length := device.QuantizedLen(p.Units[b.unit].Len, bits)
	e := p.held(length, sp)
	all = b.Value(name, device.I32, e.len())
	return all, p.part(all, length, e.from, part)
}

// gatherCodes completes a buffer that codes returned for the placements to and from.
func (b *builder) gatherCodes(cut, name string, all device.Tensor, bits int, from, to spread) {
	length := device.QuantizedLen(b.plan.Units[b.unit].Len, bits)
	b.allGatherAs(cut, name, all, length, b.plan.held(length, to).from, from, to)
}

// reduceQuantized is reduceGradient with quantized gradients. A transport cannot add codes with
// different scales, so along each axis the ranks exchange their shards, and each sums its own in
// fp32. An all-reduce then gathers the quantized sums, which their owners decode like the others.
func (b *builder) reduceQuantized(t device.Tensor, from, to spread, add bool) {
	p := b.plan
	bits := b.plan.gradientBits()
	out := b.accumulated(to)
	for _, a := range []Axis{Within, Across} {
		if from[a] == to[a] {
			continue
		}
		sent, _ := b.codes("quantized gradient", bits, from, from)
		received := b.Value("received gradients", device.I32, int(sent.Len))
		b.Emit("reduce", &device.Quantize{Src: t, Dst: sent, N: int(t.Len), Bits: bits})
		if len(b.segments) > 0 {
			b.stream = Reducing
		}
		b.useAxisStream(a)
		b.step(Step{Op: &collective.AllToAll{Data: sent, Out: received, Name: b.name("gradient")}, Unit: b.unit, Cut: "reduce", Axis: a})
		n := int(t.Len) / p.Mesh.Along(a)
		from[a] = sharded
		t = out
		if from != to {
			t = b.Value("staged gradient", device.F32, n)
		}
		b.Emit("reduce", &device.Dequantize{Src: received, Dst: t, N: n, Bits: bits, Parts: p.Mesh.Along(a), Accumulate: add && from == to})
	}
	if from == to {
		return
	}
	all, own := b.codes("quantized sums", bits, to, from)
	b.Emit("reduce", &device.Quantize{Src: t, Dst: own, N: int(t.Len), Bits: bits})
	if len(b.segments) > 0 {
		b.stream = Gathering
	}
	b.gatherCodes("reduce", "gradient", all, bits, from, to)
	b.Emit("reduce", &device.Dequantize{Src: all, Dst: out, N: int(out.Len), Bits: bits, Parts: 1})
}
