package vision

import (
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/model/visionfamily"
)

const (
	normEps = 1e-6
	taps    = 4 // entries of the position table that a patch interpolates
)

// gradient is that of the residual stream.
type gradient struct {
	exact   device.Tensor // F32
	rounded device.Tensor // in the compute type, for GEMMs
}

// backwardFunc emits a layer's backward pass, and returns the gradient of its input.
type backwardFunc func(dy device.Tensor) (dx device.Tensor)

func (p *pass) emit(name string, op device.Op) {
	p.Emit("vision."+strings.TrimPrefix(name, Prefix), op)
}

func (p *pass) value(name string, typ device.DType, n int) device.Tensor {
	return p.Value("vision "+strings.TrimPrefix(name, Prefix), typ, n)
}

// like returns a new tensor with the type and length of t.
func (p *pass) like(name string, t device.Tensor) device.Tensor {
	return p.value(name, t.Type, int(t.Len))
}

// replacing returns the tensor for a result that may overwrite its input t, unless a backward pass needs that.
func (p *pass) replacing(name string, t device.Tensor) device.Tensor {
	if p.saves {
		return p.like(name, t)
	}
	return t
}

func (p *pass) cast(name string, x device.Tensor, typ device.DType) device.Tensor {
	if x.Type == typ {
		return x
	}
	y := p.value(name, typ, int(x.Len))
	p.emit(name, &device.Cast{Src: x, Dst: y, N: int(x.Len)})
	return y
}

// normGrad is grad for a norm's weight or bias. The kernel computes both or neither, so a frozen one gets scratch memory.
func (p *pass) normGrad(param string) device.Tensor {
	if p.Trains(param) {
		return p.grad(param)
	}
	scratch := p.value("discarded gradient", device.F32, int(p.Weight(param).Len))
	p.emit("frozen.zero", &device.Fill{Dst: scratch, N: int(scratch.Len)})
	return scratch
}

// grad returns a parameter's gradient. It is a sum over images, so every operation adds to it.
func (p *pass) grad(param string) device.Tensor {
	t, _ := p.Grad(param)
	return t
}

// embed emits the start of the residual stream: the positions and the projected patches.
func (p *pass) embed() (s model.Stream, backward func(gradient)) {
	s.Residual = p.positions()
	patches := p.inWindowOrder(p.cast("patches", p.in.Patches, p.Type))
	projection := &linear{pass: p, name: patchModule, inWidth: p.PatchLen(), outWidth: p.Hidden, hasBias: p.design.PatchBias}
	s.Delta = projection.forward(patches)
	return s, func(g gradient) {
		projection.backward(device.Tensor{}, g.rounded)
		if p.PositionGrid > 0 && p.Trains(PositionsName) {
			p.positionsBackward(g.exact)
		}
	}
}

// positions emits the interpolation of the position table, or zeros if there is none.
func (p *pass) positions() device.Tensor {
	n := p.rows * p.Hidden
	out := p.value("residual", device.F32, n)
	if p.PositionGrid == 0 {
		p.emit("positions", &device.Fill{Dst: out, N: n})
		return out
	}
	entries := p.value("position entries", device.F32, taps*n)
	p.emit("positions", &device.GatherRows{
		Src: p.cast("positions", p.Weight(PositionsName), device.F32), Index: p.in.Taps, Dst: entries,
		Rows: taps * p.rows, Dim: p.Hidden, SrcRows: p.PositionGrid * p.PositionGrid,
	})
	p.emit("positions", &device.ScaleRows{X: entries, Weights: p.in.TapWeights, Out: entries, Rows: taps * p.rows, Dim: p.Hidden})
	sum := &device.ReduceSum{Dst: out, N: n}
	for tap := range taps {
		sum.Srcs = append(sum.Srcs, part(entries, tap, taps))
	}
	p.emit("positions", sum)
	return out
}

func (p *pass) positionsBackward(dy device.Tensor) {
	for tap := range taps {
		scaled := p.like("position gradients", dy)
		p.emit("positions.back", &device.ScaleRows{X: dy, Weights: part(p.in.TapWeights, tap, taps), Out: scaled, Rows: p.rows, Dim: p.Hidden})
		p.emit("positions.back", &device.EmbedBackward{
			DOut: scaled, IDs: part(p.in.Taps, tap, taps), DTable: p.grad(PositionsName),
			Rows: p.rows, Dim: p.Hidden, Vocab: p.PositionGrid * p.PositionGrid,
		})
	}
}

// normed is the result of a norm.
type normed struct {
	module string
	sum    device.Tensor // the residual stream that was normalized
	out    device.Tensor
}

// norm emits the norm of s, whose Delta may be absent, over rows as wide as the weight.
func (p *pass) norm(module string, s model.Stream) normed {
	weight := p.Weight(module + ".weight")
	x := normed{module, s.Residual, p.value(module, p.Type, int(s.Residual.Len))}
	op := &device.AddLayerNorm{
		Residual: s.Residual, Weight: weight, Out: x.out,
		Rows: int(x.out.Len / weight.Len), Dim: int(weight.Len), Eps: normEps, RMS: p.design.RMSNorm,
	}
	if !op.RMS {
		op.Bias = p.Weight(module + ".bias")
	}
	if !s.Delta.Absent() {
		x.sum = p.replacing("residual", s.Residual)
		op.X = s.Delta
		op.Sum = x.sum
	}
	p.emit(module, op)
	return x
}

// normBackward adds the gradient of a norm's input to g, in place. g is the zero value at the last norm.
func (p *pass) normBackward(x normed, dOut device.Tensor, g gradient) gradient {
	weight := p.Weight(x.module + ".weight")
	op := &device.AddLayerNormBackward{
		DOut: dOut, Sum: x.sum, Weight: weight, DSum: g.exact, DResidual: g.exact,
		Rows: int(dOut.Len / weight.Len), Dim: int(weight.Len), Eps: normEps, RMS: p.design.RMSNorm,
	}
	if g.exact.Absent() {
		op.DResidual = p.like("residual gradient", x.sum)
	}
	g = gradient{op.DResidual, op.DResidual}
	if p.Type != device.F32 {
		op.DX = p.like(x.module+".dx", dOut)
		g.rounded = op.DX
	}
	if p.Trains(x.module+".weight") || !op.RMS && p.Trains(x.module+".bias") {
		op.Accumulate = true
		op.Parts = p.value(x.module+".parts", device.F32, device.LayerNormScratch(op.Rows, op.Dim))
		op.DWeight = p.normGrad(x.module + ".weight")
		if !op.RMS {
			op.DBias = p.normGrad(x.module + ".bias")
		}
	}
	p.emit(x.module+".back", op)
	return g
}

// mlp emits y = MLP(x).
func (p *pass) mlp(prefix string, m visionfamily.MLP, x, y device.Tensor) backwardFunc {
	if m.Activation == visionfamily.SwiGLU {
		return p.gatedMLP(prefix, m, x, y)
	}
	up, down := p.linear(prefix+m.Up), p.linear(prefix+m.Down)
	h := up.forward(x)
	gelu := &device.GELU{
		X: h, Out: p.replacing(prefix+"act", h), N: int(h.Len),
		Tanh: m.Activation == visionfamily.TanhGELU, Quick: m.Activation == visionfamily.QuickGELU,
	}
	p.emit(prefix+"act", gelu)
	down.forwardTo(gelu.Out, y)
	return func(dy device.Tensor) device.Tensor {
		dh := down.backward(device.Tensor{}, dy)
		p.emit(prefix+"act.back", &device.GELUBackward{X: h, DOut: dh, DX: dh, N: gelu.N, Tanh: gelu.Tanh, Quick: gelu.Quick})
		return up.backward(device.Tensor{}, dh)
	}
}

func (p *pass) gatedMLP(prefix string, m visionfamily.MLP, x, y device.Tensor) backwardFunc {
	gate, up, down := p.linear(prefix+m.Gate), p.linear(prefix+m.Up), p.linear(prefix+m.Down)
	g := gate.forward(x)
	u := up.forward(x)
	h := p.replacing(prefix+"act", g)
	p.emit(prefix+"act", &device.SwiGLU{Gate: g, Up: u, Out: h, N: int(h.Len)})
	down.forwardTo(h, y)
	return func(dy device.Tensor) device.Tensor {
		dg := down.backward(device.Tensor{}, dy)
		du := p.like(prefix+"dup", u)
		p.emit(prefix+"act.back", &device.SwiGLUBackward{Gate: g, Up: u, DOut: dg, DGate: dg, DUp: du, N: int(h.Len)})
		return up.backward(gate.backward(device.Tensor{}, dg), du)
	}
}

// attention emits a block's attention, with its projections.
func (p *pass) attention(layer int, x device.Tensor) (device.Tensor, backwardFunc) {
	prefix := blockName(layer) + "attn."
	qkv, proj := p.linear(prefix+"qkv"), p.linear(prefix+"proj")
	pad := func(t device.Tensor) device.Tensor { return p.resizeHeads(prefix+"pad", t, p.paddedHeadSize()) }
	unpad := func(t device.Tensor) device.Tensor { return p.resizeHeads(prefix+"unpad", t, proj.inWidth/p.Heads) }

	n := p.rows * proj.inWidth
	q, k, v := p.value(prefix+"q", p.Type, n), p.value(prefix+"k", p.Type, n), p.value(prefix+"v", p.Type, n)
	qkv.forwardTo(x, q, k, v)
	core := p.attentionCore(layer, pad(q), pad(k), pad(v))
	return proj.forward(unpad(core.Out)), func(dy device.Tensor) device.Tensor {
		dq, dk, dv := p.attentionCoreBackward(layer, core, pad(proj.backward(device.Tensor{}, dy)))
		return qkv.backward(device.Tensor{}, unpad(dq), unpad(dk), unpad(dv))
	}
}

// resizeHeads returns x with each head truncated or zero-padded to size elements.
func (p *pass) resizeHeads(name string, x device.Tensor, size int) device.Tensor {
	heads := p.rows * p.Heads
	if int(x.Len) == heads*size {
		return x
	}
	y := p.value(name, x.Type, heads*size)
	p.emit(name, &device.ResizeRows{Src: x, Dst: y, Rows: heads, SrcDim: int(x.Len) / heads, DstDim: size})
	return y
}

// attentionCore emits RoPE, in place, and attention.
func (p *pass) attentionCore(layer int, q, k, v device.Tensor) *device.AttentionBidirectional {
	prefix := blockName(layer) + "attn."
	p.emit(prefix+"rope", &device.QKNormRoPE{
		Q: q, K: k, Pos: p.in.Pos, Cos: p.in.Cos, Sin: p.in.Sin, QOut: q, KOut: k,
		Rows: p.rows, Heads: p.Heads, KVHeads: p.Heads, HeadSize: p.paddedHeadSize(), RotarySize: p.headSize(), Positions: p.rows,
	})
	op := &device.AttentionBidirectional{
		Q: q, K: k, V: v, Out: p.like(prefix+"core", q),
		Rows: p.rows, Heads: p.Heads, HeadSize: p.paddedHeadSize(), Scale: float32(1 / math.Sqrt(float64(p.headSize()))),
	}
	if p.isWindowed(layer) {
		op.Start = p.in.Start
		op.End = p.in.End
		op.Window = min(p.Patches(p.Window*p.Window), p.rows)
	} else {
		op.Length = p.in.Length
	}
	if p.saves {
		op.LSE = p.value(prefix+"lse", device.F32, p.rows*p.Heads)
	}
	p.emit(prefix+"core", op)
	return op
}

func (p *pass) attentionCoreBackward(layer int, f *device.AttentionBidirectional, dOut device.Tensor) (dq, dk, dv device.Tensor) {
	prefix := blockName(layer) + "attn."
	dq, dk, dv = p.like(prefix+"dq", dOut), p.like(prefix+"dk", dOut), p.like(prefix+"dv", dOut)
	p.emit(prefix+"core.back", &device.AttentionBidirectionalBackward{
		Q: f.Q, K: f.K, V: f.V, Length: f.Length, Start: f.Start, End: f.End, Out: f.Out, LSE: f.LSE,
		DOut: dOut, D: p.like(prefix+"d", f.LSE), DQ: dq, DK: dk, DV: dv,
		Rows: f.Rows, Heads: f.Heads, HeadSize: f.HeadSize, Window: f.Window, Scale: f.Scale,
	})
	p.emit(prefix+"rope.back", &device.QKNormRoPEBackward{
		DQOut: dq, DKOut: dk, Pos: p.in.Pos, Cos: p.in.Cos, Sin: p.in.Sin, DQ: dq, DK: dk,
		Rows: f.Rows, Heads: f.Heads, KVHeads: f.Heads, HeadSize: f.HeadSize, RotarySize: p.headSize(), Positions: f.Rows,
	})
	return dq, dk, dv
}
