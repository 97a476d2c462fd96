package model

import "github.com/gofsdp/gofsdp/device"

// The weights of the norms before a block's mixer and feed-forward network.
const (
	mixerNorm       = "input_layernorm.weight"
	feedForwardNorm = "post_attention_layernorm.weight"
)

// Acts are the activations of a block that its backward reads. Those of attention and SwiGLU
// are absent in a block that has other sublayers.
type Acts struct {
	HIn, RStd1, N1           device.Tensor // input, its norm
	QRaw, KRaw, QRStd, KRStd device.Tensor // before q/k norm; with QKNorm only
	Q, K, V, Att, LSE        device.Tensor
	HMid, RStd2, N2          device.Tensor // after the mixer, its norm
	Gate, Up, S              device.Tensor // the MLP's inside

	mixer, feedForward sublayer
	mixed              device.Tensor // the input of the mixer's output projection
	lowRank            *keptLowRank  // with model.AdapterOperands.KeepLowRank
}

// call is the state of one pass through a block.
type call struct {
	*Decoder
	Emitter
	in       Inputs
	acts     Acts
	decoding *decoding // nil in training and evaluation

	inMixer    bool          // the mixer is being emitted
	residual   device.Tensor // the residual stream beside the mixer, or its gradient
	gathered   bool          // from the mixer's output projection on, rows are in the order of in.Order
	reordered  bool          // the operations being emitted are on those rows
	endRows    func()        // ends the operations on those rows
	skipOutput bool          // nothing reads the block's output
	kept       sublayer      // the forward pass's mixer, if the results of its core replace a recomputation
	quantized  int8Rows      // see multiplyInt8
	dropped    droppedInput
}

func (d *Decoder) newCall(e Emitter, layer int, in Inputs, a Acts) *call {
	return &call{Decoder: d, Emitter: e, in: in, acts: a, gathered: layer == d.Layers-1 && !in.Order.Absent()}
}

// value returns a new tensor of the compute type, [Rows,width].
func (c *call) value(name string, width int) device.Tensor {
	return c.Value(name, c.Type, c.Rows()*width)
}

// Block emits the forward of a block and returns its output, and what its
// backward reads.
func (d *Decoder) Block(e Emitter, layer int, in Inputs, s Stream) (Stream, Acts) {
	c := d.newCall(e, layer, in, Acts{})
	s = c.forward(layer, s)
	return s, c.acts
}

func (c *call) forward(layer int, s Stream) Stream {
	a, b, rows := &c.acts, blockName(layer), c.Rows()
	a.mixer, a.feedForward = c.sublayers(layer)
	a.N1, a.RStd1, a.HIn = c.norm(c.Emitter, "attn.norm", b+mixerNorm, s, rows)
	c.inMixer, c.residual = true, a.HIn
	y := a.mixer.forward(c, a.N1)
	c.inMixer = false
	defer c.endRows()
	a.N2, a.RStd2, a.HMid = c.norm(c.Emitter, "mlp.norm", b+feedForwardNorm, Stream{Residual: c.residual, Delta: y}, rows)
	return Stream{Residual: a.HMid, Delta: a.feedForward.forward(c, a.N2)}
}

// output emits a sublayer's output projection. In the last block's mixer, it first gathers the
// rows that have a target. It omits a GEMM whose result nothing reads.
func (c *call) output(l *linear, x device.Tensor) (y device.Tensor) {
	if c.inMixer {
		c.endRows = onRows(c.Emitter, c.gathered, 0, c.Rows())
		if c.gathered {
			x, c.residual = c.gatherRows(c.Emitter, "attn.trained", c.in, x), c.gatherRows(c.Emitter, "x.trained", c.in, c.residual)
		}
		c.acts.mixed = x
		c.reordered = c.gathered
	} else if c.skipOutput {
		l.lowRank(c, x)
		return y
	}
	return l.forward(c, x)
}

// outputBackward emits the backward of a mixer's output. It returns the gradient of x, in
// the rows' original order, as a tensor with the given name.
func (c *call) outputBackward(l *linear, name string, dy device.Tensor) device.Tensor {
	defer c.endRows()
	dx := c.value(name, l.In)
	l.backward(c, c.acts.mixed, dy, dx, false)
	c.reordered = false
	if c.gathered {
		dx, c.residual = c.scatterRows(c.Emitter, name+".all", c.in, dx), c.scatterRows(c.Emitter, "dx.all", c.in, c.residual)
	}
	return dx
}

// RecomputeCheap emits again what costs little: the norms, and the sublayers' elementwise
// operations. What it returns replaces a in the backward, bit by bit, so that the originals
// need not live so long.
func (d *Decoder) RecomputeCheap(e Emitter, layer int, in Inputs, a Acts) Acts {
	c, b, rows := d.newCall(e, layer, in, a), blockName(layer), d.Rows()
	c.acts.N1, c.acts.RStd1, _ = d.norm(e, "attn.norm", b+mixerNorm, Stream{Delta: a.HIn}, rows)
	a.mixer.recompute(c)
	defer onRows(e, c.gathered, 0, rows)()
	c.acts.N2, c.acts.RStd2, _ = d.norm(e, "mlp.norm", b+feedForwardNorm, Stream{Delta: a.HMid}, rows)
	a.feedForward.recompute(c)
	return c.acts
}

// RecomputeBlock emits again from the block's input alone all that its backward
// reads.
func (d *Decoder) RecomputeBlock(e Emitter, layer int, in Inputs, a Acts) Acts {
	return d.newCall(e, layer, in, Acts{lowRank: a.lowRank}).recompute(layer, a.HIn)
}

// RecomputeAroundCore is RecomputeBlock, except that it reuses the results of the mixer's core:
// attention or the delta rule. They must then live as long as the block's input.
func (d *Decoder) RecomputeAroundCore(e Emitter, layer int, in Inputs, a Acts) Acts {
	c := d.newCall(e, layer, in, Acts{Att: a.Att, LSE: a.LSE, lowRank: a.lowRank})
	c.kept = a.mixer
	return c.recompute(layer, a.HIn)
}

func (c *call) recompute(layer int, input device.Tensor) Acts {
	c.skipOutput = true
	c.forward(layer, Stream{Delta: input})
	return c.acts
}

// BlockBackward emits the backward of a block. dh is the gradient of its
// output and is overwritten. It returns the gradient of the block's input.
func (d *Decoder) BlockBackward(e Emitter, layer int, in Inputs, a Acts, dh device.Tensor) device.Tensor {
	c, b := d.newCall(e, layer, in, a), blockName(layer)
	c.endRows = onRows(e, c.gathered, 0, d.Rows())
	c.reordered = c.gathered
	dn := a.feedForward.backward(c, a.N2, dh)
	c.residual = d.normBackward(e, "mlp.norm", b+feedForwardNorm, dn, dh, a.HMid, a.RStd2)
	dn = a.mixer.backward(c, a.N1, c.residual)
	return d.normBackward(e, "attn.norm", b+mixerNorm, dn, c.residual, a.HIn, a.RStd1)
}
