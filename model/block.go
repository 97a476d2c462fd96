package model

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

// Acts are the activations of a block that its backward reads.
type Acts struct {
	HIn, RStd1, N1           device.Tensor // input, its norm
	QRaw, KRaw, QRStd, KRStd device.Tensor // before q/k norm; with QKNorm only
	Q, K, V, Att, LSE        device.Tensor
	HMid, RStd2, N2          device.Tensor // after attention, its norm
	Gate, Up, S              device.Tensor // the MLP's inside

	gathered bool          // attOut and all that follows it are in the order of Inputs.Order
	attOut   device.Tensor // Att as the output projection reads it

	low struct{ q, k, v, o, gate, up, down device.Tensor } // the results of lowRank
}

// Block emits the forward of a block and returns its output, and what its
// backward reads.
func (d *Decoder) Block(e Emitter, layer int, in Inputs, s Stream) (Stream, Acts) {
	a := d.block(e, layer, in, s, d.attention(e, in))
	return d.down(e, layer, a), a
}

// attention emits the attention of whole sequences.
func (d *Decoder) attention(e Emitter, in Inputs) func(*Acts) {
	return func(a *Acts) {
		a.LSE = e.Value("attn.core.lse", device.F32, d.Rows()*d.Heads)
		e.Emit("attn.core", &device.Attention{
			Q: a.Q, K: a.K, V: a.V, Start: in.Start, End: in.End, Out: a.Att, LSE: a.LSE,
			Seqs: d.Seqs, SeqLen: d.SeqLen, Heads: d.Heads, KVHeads: d.KVHeads, HeadSize: d.HeadSize, Scale: d.scale(),
		})
	}
}

// block emits a block up to its last product, around the kind of attention
// that core emits.
func (d *Decoder) block(e Emitter, layer int, in Inputs, s Stream, core func(*Acts)) Acts {
	var a Acts
	b, rows, p := blockName(layer), d.Rows(), d.projections(layer)
	a.N1, a.RStd1, a.HIn = d.norm(e, "attn.norm", b+"input_layernorm.weight", s, rows)
	a.QRaw, a.low.q = d.linear(e, p.q, a.N1)
	a.KRaw, a.low.k = d.linear(e, p.k, a.N1)
	a.V, a.low.v = d.linear(e, p.v, a.N1)
	d.rotate(e, b, in, rows, &a)
	a.Att = e.Value("attn.core.out", d.Type, rows*d.Heads*d.HeadSize)
	core(&a)
	a.gathered, a.attOut = layer == d.Layers-1 && !in.Order.Absent(), a.Att
	defer onRows(e, a.gathered, 0, rows)()
	residual := a.HIn
	if a.gathered {
		a.attOut, residual = d.gatherRows(e, "attn.trained", in, a.Att), d.gatherRows(e, "x.trained", in, a.HIn)
	}
	var o device.Tensor
	o, a.low.o = d.linear(e, p.o, a.attOut)
	a.N2, a.RStd2, a.HMid = d.norm(e, "mlp.norm", b+"post_attention_layernorm.weight", Stream{Residual: residual, Delta: o}, rows)
	a.Gate, a.low.gate = d.linear(e, p.gate, a.N2)
	a.Up, a.low.up = d.linear(e, p.up, a.N2)
	d.swiglu(e, rows, &a)
	a.low.down = d.lowRank(e, p.down, a.S)
	return a
}

// down emits a block's last product, whose output its backward does not read.
func (d *Decoder) down(e Emitter, layer int, a Acts) Stream {
	defer onRows(e, a.gathered, 0, d.Rows())()
	y := d.project(e, d.projections(layer).down, a.S, a.low.down)
	return Stream{Residual: a.HMid, Delta: y}
}

// scale is what attention multiplies its scores by.
func (d *Decoder) scale() float32 { return float32(1 / math.Sqrt(float64(d.HeadSize))) }

// rotate emits q/k norm and RoPE: in place where there is no norm, since then
// the backward does not read what was there before.
func (d *Decoder) rotate(e Emitter, b string, in Inputs, rows int, a *Acts) {
	op := &device.QKNormRoPE{
		Q: a.QRaw, K: a.KRaw, Pos: in.Pos, Cos: in.Cos, Sin: in.Sin,
		Rows: rows, Heads: d.Heads, KVHeads: d.KVHeads, HeadSize: d.HeadSize, Positions: d.Positions, Eps: float32(d.NormEps),
	}
	a.Q, a.K = a.QRaw, a.KRaw
	if d.QKNorm {
		a.Q = e.Value("attn.rope.q", d.Type, rows*d.Heads*d.HeadSize)
		a.K = e.Value("attn.rope.k", d.Type, rows*d.KVHeads*d.HeadSize)
		a.QRStd = e.Value("attn.rope.qrstd", device.F32, rows*d.Heads)
		a.KRStd = e.Value("attn.rope.krstd", device.F32, rows*d.KVHeads)
		op.QWeight, op.KWeight = e.Weight(b+"self_attn.q_norm.weight"), e.Weight(b+"self_attn.k_norm.weight")
		op.QRStd, op.KRStd = a.QRStd, a.KRStd
	}
	op.QOut, op.KOut = a.Q, a.K
	e.Emit("attn.rope", op)
}

func (d *Decoder) swiglu(e Emitter, rows int, a *Acts) {
	a.S = e.Value("mlp.act.out", d.Type, rows*d.MLP)
	e.Emit("mlp.act", &device.SwiGLU{Gate: a.Gate, Up: a.Up, Out: a.S, N: rows * d.MLP})
}

// RecomputeCheap emits again what costs little: the norms, and SwiGLU. What it
// returns may replace a in the backward, bit by bit, so that the originals need
// not live so long.
func (d *Decoder) RecomputeCheap(e Emitter, layer int, in Inputs, a Acts) Acts {
	b, rows := blockName(layer), d.Rows()
	a.N1, a.RStd1, _ = d.norm(e, "attn.norm", b+"input_layernorm.weight", Stream{Delta: a.HIn}, rows)
	if d.QKNorm {
		d.rotate(e, b, in, rows, &a)
	}
	defer onRows(e, a.gathered, 0, rows)()
	a.N2, a.RStd2, _ = d.norm(e, "mlp.norm", b+"post_attention_layernorm.weight", Stream{Delta: a.HMid}, rows)
	d.swiglu(e, rows, &a)
	return a
}

// RecomputeBlock emits again from the block's input alone all that its backward
// reads.
func (d *Decoder) RecomputeBlock(e Emitter, layer int, in Inputs, a Acts) Acts {
	return d.block(e, layer, in, Stream{Delta: a.HIn}, d.attention(e, in))
}

// BlockBackward emits the backward of a block. dh is the gradient of its
// output and is overwritten. It returns the gradient of the block's input.
func (d *Decoder) BlockBackward(e Emitter, layer int, in Inputs, a Acts, dh device.Tensor) device.Tensor {
	b, rows, p := blockName(layer), d.Rows(), d.projections(layer)
	q, kv := d.Heads*d.HeadSize, d.KVHeads*d.HeadSize

	end := onRows(e, a.gathered, 0, rows)
	ds := e.Value("mlp.ds", d.Type, rows*d.MLP)
	d.linearBackward(e, p.down, a.S, a.low.down, dh, ds, false)
	dup := e.Value("mlp.dup", d.Type, rows*d.MLP)
	e.Emit("mlp.act.back", &device.SwiGLUBackward{Gate: a.Gate, Up: a.Up, DOut: ds, DGate: ds, DUp: dup, N: rows * d.MLP})
	dn := e.Value("mlp.dn", d.Type, rows*d.Hidden)
	d.linearBackward(e, p.gate, a.N2, a.low.gate, ds, dn, false)
	d.linearBackward(e, p.up, a.N2, a.low.up, dup, dn, true)
	dh = d.normBackward(e, "mlp.norm", b+"post_attention_layernorm.weight", dn, dh, a.HMid, a.RStd2)

	datt := e.Value("attn.datt", d.Type, rows*q)
	d.linearBackward(e, p.o, a.attOut, a.low.o, dh, datt, false)
	if a.gathered {
		datt, dh = d.scatterRows(e, "attn.datt.all", in, datt), d.scatterRows(e, "dx.all", in, dh)
	}
	end()
	dq, dk, dv := e.Value("attn.dq", d.Type, rows*q), e.Value("attn.dk", d.Type, rows*kv), e.Value("attn.dv", d.Type, rows*kv)
	var parts device.Tensor
	if n := device.AttentionParts(d.Type, d.Seqs, d.SeqLen, d.Heads, d.KVHeads); n > 1 {
		parts = e.Value("attn.core.parts", device.F32, n*2*rows*kv)
	}
	e.Emit("attn.core.back", &device.AttentionBackward{
		Q: a.Q, K: a.K, V: a.V, Start: in.Start, End: in.End, Out: a.Att, LSE: a.LSE, DOut: datt,
		D: e.Value("attn.core.d", device.F32, rows*d.Heads), Parts: parts, DQ: dq, DK: dk, DV: dv,
		Seqs: d.Seqs, SeqLen: d.SeqLen, Heads: d.Heads, KVHeads: d.KVHeads, HeadSize: d.HeadSize, Scale: d.scale(),
	})
	d.rotateBackward(e, b, in, a, dq, dk)
	dn = e.Value("attn.dn", d.Type, rows*d.Hidden)
	d.linearBackward(e, p.q, a.N1, a.low.q, dq, dn, false)
	d.linearBackward(e, p.k, a.N1, a.low.k, dk, dn, true)
	d.linearBackward(e, p.v, a.N1, a.low.v, dv, dn, true)
	return d.normBackward(e, "attn.norm", b+"input_layernorm.weight", dn, dh, a.HIn, a.RStd1)
}

// rotateBackward turns the gradients of the rotated q and k into those of the
// projections, in place.
func (d *Decoder) rotateBackward(e Emitter, b string, in Inputs, a Acts, dq, dk device.Tensor) {
	op := &device.QKNormRoPEBackward{
		DQOut: dq, DKOut: dk, DQ: dq, DK: dk, Pos: in.Pos, Cos: in.Cos, Sin: in.Sin,
		Rows: d.Rows(), Heads: d.Heads, KVHeads: d.KVHeads, HeadSize: d.HeadSize, Positions: d.Positions,
	}
	if d.QKNorm {
		op.Q, op.K, op.QRStd, op.KRStd = a.QRaw, a.KRaw, a.QRStd, a.KRStd
		op.QWeight, op.KWeight = e.Weight(b+"self_attn.q_norm.weight"), e.Weight(b+"self_attn.k_norm.weight")
		op.DQWeight, op.Accumulate = e.Grad(b + "self_attn.q_norm.weight")
		op.DKWeight, _ = e.Grad(b + "self_attn.k_norm.weight")
		op.Parts = e.Value("attn.rope.parts", device.F32, device.QKNormParts(d.Rows(), d.Heads)*2*d.HeadSize)
	}
	e.Emit("attn.rope.back", op)
}
