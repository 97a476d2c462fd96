package model

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() { sublayerKinds = append(sublayerKinds, newAttention) }

// attention is the mixer of grouped-query attention, optionally with RoPE, biases and
// RMS norms of queries and keys. Most of its activations are fields of Acts.
type attention struct {
	q, k, v, o   linear
	qNorm, kNorm Param // without a name unless Config.QKNorm
	headSize     int
	rotary       bool // it applies RoPE

	// If gated, q projects each head to a query and a gate, and o reads attention times sigmoid(gate).
	gated bool
	gate  device.Tensor
}

func newAttention(c Config, layer int) sublayer {
	module := blockName(layer) + "self_attn."
	q := c.Heads * c.HeadSize
	kv := c.KVHeads * c.HeadSize
	s := &attention{
		q:        newLinear(RoleAttention, "attn.qkv", module+"q_proj", c.Hidden, q, c.QKVBias),
		k:        newLinear(RoleAttention, "attn.qkv", module+"k_proj", c.Hidden, kv, c.QKVBias),
		v:        newLinear(RoleAttention, "attn.qkv", module+"v_proj", c.Hidden, kv, c.QKVBias),
		o:        newLinear(RoleAttention, "attn.out", module+"o_proj", q, c.Hidden, false),
		headSize: c.HeadSize, rotary: c.rotates(layer), gated: c.hybrid(),
	}
	if s.gated {
		s.q.Out *= 2
	}
	if c.QKNorm {
		s.qNorm, s.kNorm = c.normWeight(module+"q_norm.weight", c.HeadSize), c.normWeight(module+"k_norm.weight", c.HeadSize)
	}
	return s
}

func (s *attention) describe() Sublayer {
	d := Sublayer{
		Linears:      []Linear{s.q.Linear, s.k.Linear, s.v.Linear, s.o.Linear},
		ContextFLOPs: 2 * s.o.In, // two GEMMs, each over half of the sequence on average
		CacheWidth:   s.k.Out, HeadSize: s.headSize, Rotary: s.rotary, SupportsTrees: true,
		SavedWidth: 2*s.q.Out + 2*s.k.Out, CoreWidth: s.o.In, CoreF32Width: s.o.In / max(s.headSize, 1),
	}
	if s.qNorm.Name != "" {
		d.Params = []Param{s.qNorm, s.kNorm}
	}
	return d
}

func (s *attention) forward(c *call, x device.Tensor) device.Tensor {
	a := &c.acts
	c.shareInput(x, &s.q, &s.k, &s.v)
	a.QRaw = s.q.forward(c, x)
	a.KRaw = s.k.forward(c, x)
	a.V = s.v.forward(c, x)
	if s.gated {
		both := a.QRaw
		a.QRaw, s.gate = c.value("attn.q", s.o.In), c.value("attn.gate", s.o.In)
		c.Emit("attn.split", &device.SplitColumns{Src: both, Left: a.QRaw, Right: s.gate, Rows: c.Rows() * c.Heads, Dim: s.headSize})
	}
	s.rotate(c)
	if c.kept == nil { // otherwise Att and LSE are those of the forward pass
		s.attend(c)
	}
	out := a.Att
	if s.gated {
		out = c.value("attn.gate.out", s.o.In)
		c.Emit("attn.gate", &device.SwiGLU{Gate: s.gate, Up: a.Att, Out: out, N: int(out.Len), Sigmoid: true})
	}
	return c.output(&s.o, out)
}

// attend emits the core, which computes Att from Q, K and V.
func (s *attention) attend(c *call) {
	a := &c.acts
	a.Att = c.value("attn.core.out", s.o.In)
	if d := c.decoding; d != nil {
		op := &device.AttentionDecode{
			Q: a.Q, K: a.K, V: a.V, Cached: d.Cached, Slot: d.Slot, Shared: d.Shared, KCache: d.cache.K, VCache: d.cache.V, Out: a.Att,
			Seqs: c.Seqs, SeqLen: c.SeqLen, CacheLen: d.cacheLen, Heads: c.Heads,
			KVHeads: c.KVHeads, HeadSize: s.headSize, Scale: s.scale(),
		}
		if !d.Pages.Absent() {
			op.Pages, op.PoolRows = d.Pages, int(d.cache.K.Len)/s.k.Out
			op.Slots = int(d.Pages.Len) / device.PageCount(d.cacheLen)
		} else if !d.Slot.Absent() {
			op.Slots = int(d.cache.K.Len) / (d.cacheLen * s.k.Out)
		}
		c.Emit("attn.core", op)
	} else {
		a.LSE = c.Value("attn.core.lse", device.F32, c.Rows()*c.Heads)
		c.Emit("attn.core", &device.Attention{
			Q: a.Q, K: a.K, V: a.V, Start: c.in.Start, End: c.in.End, Out: a.Att, LSE: a.LSE,
			Seqs: c.Seqs, SeqLen: c.SeqLen, Heads: c.Heads, KVHeads: c.KVHeads, HeadSize: s.headSize, Scale: s.scale(),
		})
	}
}

// scale is the factor of the attention scores.
func (s *attention) scale() float32 { return float32(1 / math.Sqrt(float64(s.headSize))) }

// rotate emits the q/k norms and RoPE. Without norms it works in place, because the backward
// pass then does not read the inputs.
func (s *attention) rotate(c *call) {
	a, rows := &c.acts, c.Rows()
	a.Q, a.K = a.QRaw, a.KRaw
	if !s.rotary {
		return
	}
	op := &device.QKNormRoPE{
		Q: a.QRaw, K: a.KRaw, Pos: c.in.Pos, Cos: c.in.Cos, Sin: c.in.Sin,
		Rows: rows, Heads: c.Heads, KVHeads: c.KVHeads, HeadSize: s.headSize, Positions: c.Positions, Eps: float32(c.NormEps),
		RotarySize: c.RotarySize, UnitOffset: c.hybrid(),
	}
	if s.qNorm.Name != "" {
		a.Q, a.K = c.value("attn.rope.q", s.o.In), c.value("attn.rope.k", s.k.Out)
		a.QRStd = c.Value("attn.rope.qrstd", device.F32, rows*c.Heads)
		a.KRStd = c.Value("attn.rope.krstd", device.F32, rows*c.KVHeads)
		op.QWeight = c.Weight(s.qNorm.Name)
		op.KWeight = c.Weight(s.kNorm.Name)
		op.QRStd = a.QRStd
		op.KRStd = a.KRStd
	}
	op.QOut, op.KOut = a.Q, a.K
	c.Emit("attn.rope", op)
}

func (s *attention) recompute(c *call) {
	if s.qNorm.Name != "" {
		s.rotate(c)
	}
}

func (s *attention) backward(c *call, x, dy device.Tensor) device.Tensor {
	a, rows := &c.acts, c.Rows()
	datt := c.outputBackward(&s.o, "attn.datt", dy)
	var dgate device.Tensor
	if s.gated {
		dgate, datt = datt, c.value("attn.datt.ungated", s.o.In)
		c.Emit("attn.gate.back", &device.SwiGLUBackward{
			Gate: s.gate, Up: a.Att, DOut: dgate, DGate: dgate, DUp: datt, N: int(datt.Len), Sigmoid: true,
		})
	}
	dq := c.value("attn.dq", s.o.In)
	dk := c.value("attn.dk", s.k.Out)
	dv := c.value("attn.dv", s.v.Out)
	var parts device.Tensor
	if n := device.AttentionParts(c.Type, c.Seqs, c.SeqLen, c.Heads, c.KVHeads); n > 1 {
		parts = c.Value("attn.core.parts", device.F32, n*2*rows*s.k.Out)
	}
	c.Emit("attn.core.back", &device.AttentionBackward{
		Q: a.Q, K: a.K, V: a.V, Start: c.in.Start, End: c.in.End, Out: a.Att, LSE: a.LSE, DOut: datt,
		D: c.Value("attn.core.d", device.F32, rows*c.Heads), Parts: parts, DQ: dq, DK: dk, DV: dv,
		Seqs: c.Seqs, SeqLen: c.SeqLen, Heads: c.Heads, KVHeads: c.KVHeads, HeadSize: s.headSize, Scale: s.scale(),
	})
	if s.rotary {
		s.rotateBackward(c, dq, dk)
	}
	if s.gated {
		both := c.value("attn.dq.both", s.q.Out)
		c.Emit("attn.split.back", &device.JoinColumns{Left: dq, Right: dgate, Dst: both, Rows: rows * c.Heads, Dim: s.headSize})
		dq = both
	}
	dx := c.value("attn.dn", c.Hidden)
	c.sharedBackward(x, dx, false, []*linear{&s.q, &s.k, &s.v}, dq, dk, dv)
	return dx
}

// rotateBackward turns the gradients of the rotated q and k into those of the projections, in place.
func (s *attention) rotateBackward(c *call, dq, dk device.Tensor) {
	op := &device.QKNormRoPEBackward{
		DQOut: dq, DKOut: dk, DQ: dq, DK: dk, Pos: c.in.Pos, Cos: c.in.Cos, Sin: c.in.Sin,
		Rows: c.Rows(), Heads: c.Heads, KVHeads: c.KVHeads, HeadSize: s.headSize, Positions: c.Positions,
		RotarySize: c.RotarySize, UnitOffset: c.hybrid(),
	}
	a := &c.acts
	if s.qNorm.Name != "" {
		op.Q, op.K, op.QRStd, op.KRStd = a.QRaw, a.KRaw, a.QRStd, a.KRStd
		op.QWeight, op.KWeight = c.Weight(s.qNorm.Name), c.Weight(s.kNorm.Name)
		op.DQWeight, op.DKWeight, op.Accumulate = gradPair(c, s.qNorm.Name, s.kNorm.Name)
		op.Parts = c.Value("attn.rope.parts", device.F32, device.QKNormParts(c.Rows(), c.Heads)*2*s.headSize)
	}
	c.Emit("attn.rope.back", op)
}
