package model

import "github.com/gofsdp/gofsdp/device"

func init() { sublayerKinds = append(sublayerKinds, newDeltaNet) }

// deltaNet is the Gated DeltaNet mixer: a short causal convolution, the gated delta rule, and an
// RMS norm of each head that is gated by SiLU.
type deltaNet struct {
	DeltaNet
	qkv, z, b, a, out        linear
	conv, aLog, dtBias, norm string // parameter names

	acts struct {
		raw, qkv        device.Tensor // before and after the convolution
		z, b, a         device.Tensor
		u               device.Tensor // F32
		o, rstd, normed device.Tensor // the delta rule's output, and its norm
	}
}

func newDeltaNet(c Config, layer int) sublayer {
	module, n := blockName(layer)+"linear_attn.", c.DeltaNet
	values := n.ValueHeads * n.ValueSize
	s := &deltaNet{
		DeltaNet: n,
		qkv:      newLinear(RoleDeltaNet, "delta.in", module+"in_proj_qkv", c.Hidden, 2*n.KeyHeads*n.KeySize+values, false),
		z:        newLinear(RoleDeltaNet, "delta.in", module+"in_proj_z", c.Hidden, values, false),
		b:        newLinear(RoleDeltaNet, "delta.in", module+"in_proj_b", c.Hidden, n.ValueHeads, false),
		a:        newLinear(RoleDeltaNet, "delta.in", module+"in_proj_a", c.Hidden, n.ValueHeads, false),
		out:      newLinear(RoleDeltaNet, "delta.out", module+"out_proj", values, c.Hidden, false),
		conv:     module + "conv1d.weight", aLog: module + "A_log", dtBias: module + "dt_bias", norm: module + "norm.weight",
	}
	s.b.Quantize, s.a.Quantize = false, false // they are tiny, and their errors compound along a sequence
	return s
}

func (s *deltaNet) describe() Sublayer {
	return Sublayer{
		Linears: []Linear{s.qkv.Linear, s.z.Linear, s.b.Linear, s.a.Linear, s.out.Linear},
		Params: []Param{
			{Name: s.conv, Shape: []int{s.qkv.Out, 1, device.ConvWidth}, Decay: true},
			{Name: s.aLog, Shape: []int{s.ValueHeads}, Init: LogRate},
			ones(s.dtBias, s.ValueHeads), ones(s.norm, s.ValueSize),
		},
		SavedWidth: s.qkv.Out + 3*s.z.Out, CoreWidth: s.z.Out, CoreF32Width: s.z.Out,
		ConvState: (device.ConvWidth - 1) * s.qkv.Out, State: s.z.Out * s.KeySize,
		HeadSize: s.KeySize, SupportsTrees: true,
	}
}

func (s *deltaNet) forward(c *call, x device.Tensor) device.Tensor {
	a := &s.acts
	c.shareInput(x, &s.qkv, &s.z, &s.b, &s.a)
	a.raw = s.qkv.forward(c, x)
	a.z = s.z.forward(c, x)
	a.b = s.b.forward(c, x)
	a.a = s.a.forward(c, x)
	if c.kept == nil {
		a.o = c.value("delta.core.out", s.z.Out)
	}
	if c.decoding != nil {
		s.decode(c)
	} else if kept, ok := c.kept.(*deltaNet); ok {
		s.convolve(c)
		a.o, a.u = kept.acts.o, kept.acts.u
	} else {
		s.convolve(c)
		a.u = c.Value("delta.core.u", device.F32, int(a.o.Len))
		op := &device.DeltaRule{
			QKV: a.qkv, A: a.a, B: a.b, ALog: c.Weight(s.aLog), DTBias: c.Weight(s.dtBias), Links: c.in.Links, Out: a.o, U: a.u,
			Seqs: c.Seqs, SeqLen: c.SeqLen, KeyHeads: s.KeyHeads, ValueHeads: s.ValueHeads, KeySize: s.KeySize, ValueSize: s.ValueSize,
			Depth: c.in.Depth,
		}
		if n := op.ScratchLen(); n > 0 {
			op.Scratch = c.Value("delta.core.scratch", device.F32, n)
		}
		c.Emit("delta.core", op)
	}
	s.normalize(c)
	gated := c.value("delta.gate.out", s.z.Out)
	c.Emit("delta.gate", &device.SwiGLU{Gate: a.z, Up: a.normed, Out: gated, N: int(gated.Len)})
	return c.output(&s.out, gated)
}

func (s *deltaNet) convolve(c *call) {
	a := &s.acts
	a.qkv = c.value("delta.conv.out", s.qkv.Out)
	c.Emit("delta.conv", &device.CausalConv{
		X: a.raw, Weight: c.Weight(s.conv), Links: c.in.Links, Out: a.qkv, Seqs: c.Seqs, SeqLen: c.SeqLen, Channels: s.qkv.Out,
	})
}

func (s *deltaNet) decode(c *call) {
	a, d := &s.acts, c.decoding
	if c.SeqLen != 1 || d.Slot.Absent() {
		panic("model: a recurrent mixer decodes only ragged batches, which have a SeqLen of 1 and a Slot")
	}
	slots, qkv := int(d.cache.State.Len)/(s.z.Out*s.KeySize), c.value("delta.conv.out", s.qkv.Out)
	c.Emit("delta.conv", &device.CausalConvDecode{
		X: a.raw, Weight: c.Weight(s.conv), Cached: d.Cached, Slot: d.Slot, Draft: d.Draft, State: d.cache.Conv, Out: qkv,
		Rows: c.Seqs, Channels: s.qkv.Out, Slots: slots, CacheLen: d.cacheLen,
	})
	c.Emit("delta.core", &device.DeltaRuleDecode{
		QKV: qkv, A: a.a, B: a.b, ALog: c.Weight(s.aLog), DTBias: c.Weight(s.dtBias),
		Cached: d.Cached, Slot: d.Slot, Draft: d.Draft, State: d.cache.State, Out: a.o,
		Rows: c.Seqs, KeyHeads: s.KeyHeads, ValueHeads: s.ValueHeads,
		KeySize: s.KeySize, ValueSize: s.ValueSize, Slots: slots, CacheLen: d.cacheLen,
	})
}

// normalize emits the norm of each head. Unlike the model's other norms, its weight has no offset.
func (s *deltaNet) normalize(c *call) {
	a, heads := &s.acts, c.Rows()*s.ValueHeads
	a.normed, a.rstd = c.value("delta.norm.out", s.z.Out), c.Value("delta.norm.rstd", device.F32, heads)
	c.Emit("delta.norm", &device.AddRMSNorm{
		X: a.o, Weight: c.Weight(s.norm), Out: a.normed, RStd: a.rstd, Rows: heads, Dim: s.ValueSize, Eps: float32(c.NormEps),
	})
}

func (s *deltaNet) recompute(c *call) {
	s.convolve(c)
	s.normalize(c)
}

func (s *deltaNet) backward(c *call, x, dy device.Tensor) device.Tensor {
	a := &s.acts
	dz, dout := c.outputBackward(&s.out, "delta.dz", dy), c.value("delta.dout", s.z.Out)
	c.Emit("delta.gate.back", &device.SwiGLUBackward{Gate: a.z, Up: a.normed, DOut: dz, DGate: dz, DUp: dout, N: int(dz.Len)})
	norm := &device.AddRMSNormBackward{
		DOut: dout, Sum: a.o, Weight: c.Weight(s.norm), RStd: a.rstd, DX: dout, Rows: int(a.rstd.Len), Dim: s.ValueSize,
	}
	norm.Parts = c.Value("delta.norm.parts", device.F32, device.NormParts(norm.Rows)*norm.Dim)
	norm.DWeight, norm.Accumulate = c.Grad(s.norm)
	c.Emit("delta.norm.back", norm)

	dqkv := c.value("delta.dqkv", s.qkv.Out)
	db := c.value("delta.db", s.ValueHeads)
	da := c.value("delta.da", s.ValueHeads)
	rule := &device.DeltaRuleBackward{
		QKV: a.qkv, A: a.a, B: a.b, ALog: c.Weight(s.aLog), DTBias: c.Weight(s.dtBias), Links: c.in.Links, U: a.u, DOut: dout,
		DQKV: dqkv, DA: da, DB: db,
		Seqs: c.Seqs, SeqLen: c.SeqLen, KeyHeads: s.KeyHeads, ValueHeads: s.ValueHeads, KeySize: s.KeySize, ValueSize: s.ValueSize,
		Depth: c.in.Depth,
	}
	rule.Scratch = c.Value("delta.core.scratch", device.F32, rule.ScratchLen())
	rule.DALog, rule.DDTBias, rule.Accumulate = gradPair(c, s.aLog, s.dtBias)
	c.Emit("delta.core.back", rule)

	conv := &device.CausalConvBackward{
		X: a.raw, Weight: c.Weight(s.conv), Links: c.in.Links, DOut: dqkv, DX: dqkv, Seqs: c.Seqs, SeqLen: c.SeqLen, Channels: s.qkv.Out,
	}
	conv.Scratch = c.Value("delta.conv.scratch", device.F32, conv.ScratchLen())
	conv.DWeight, conv.Accumulate = c.Grad(s.conv)
	c.Emit("delta.conv.back", conv)

	dx := c.value("delta.dn", c.Hidden)
	c.sharedBackward(x, dx, false, []*linear{&s.qkv, &s.z, &s.b, &s.a}, dqkv, dz, db, da)
	return dx
}
