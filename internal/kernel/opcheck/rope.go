package opcheck

import (
	"cmp"
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.QKNormRoPE) contract {
		return contract{terms: o.HeadSize, variant: rotaryVariant(o.RotarySize)}
	},
		func(g generator) device.Op { return g.qkNormRoPE(g.rope(false)) },
		func(g generator) device.Op { return g.qkNormRoPE(g.rope(true)) })
	register(func(o *device.QKNormRoPEBackward) contract {
		return contract{terms: max(o.Rows*o.Heads, o.HeadSize), variant: rotaryVariant(o.RotarySize)}
	},
		func(g generator) device.Op { return g.qkNormRoPEBackward(g.rope(false)) },
		func(g generator) device.Op { return g.qkNormRoPEBackward(g.rope(true)) })
}

func rotaryVariant(rotarySize int) string {
	if rotarySize > 0 {
		return "partial"
	}
	return ""
}

// heads returns query heads, key-value heads and a head size.
func (g generator) heads() (heads, kvHeads, size int) {
	if g.small {
		return 4, 2, g.headSize
	}
	kvHeads = g.between(1, 3)
	return kvHeads * g.between(1, 4), kvHeads, g.oneOf(2, 6, 16, 64, 80, 128)
}

// rope returns a QKNormRoPE. With unitOffset it has norms, and usually rotates only part of a head.
func (g generator) rope(unitOffset bool) *device.QKNormRoPE {
	o := &device.QKNormRoPE{Rows: g.size(g.between(1, 70), smallRows), Positions: g.size(g.between(1, 90), smallRows), Eps: 1e-6}
	o.Heads, o.KVHeads, o.HeadSize = g.heads()
	o.UnitOffset = unitOffset
	if unitOffset {
		o.HeadSize = g.size(g.oneOf(o.HeadSize, 256), o.HeadSize)
		quarter := o.HeadSize / 8 * 2
		o.RotarySize = g.size(g.oneOf(0, quarter, quarter, 2*g.between(1, o.HeadSize/2)), 0, quarter)
	} else if g.small { // a vision encoder's heads may be padded
		o.RotarySize = g.oneOf(0, o.HeadSize/4*2)
	}
	q := o.Rows * o.Heads
	k := o.Rows * o.KVHeads
	half := cmp.Or(o.RotarySize, o.HeadSize) / 2
	o.Q, o.K = g.normal(q*o.HeadSize), g.normal(k*o.HeadSize)
	o.Pos = g.Ints(o.Rows, func(int) int { return g.rng.IntN(o.Positions) })
	o.Cos = g.Floats(g.stat, o.Positions*half, func(i int) float64 { return math.Cos(angle(i/half, i%half, half)) })
	o.Sin = g.Floats(g.stat, o.Positions*half, func(i int) float64 { return math.Sin(angle(i/half, i%half, half)) })
	o.QOut, o.KOut = g.out(q*o.HeadSize), g.out(k*o.HeadSize)
	if unitOffset || g.coin() {
		o.QWeight, o.KWeight = g.Gains(g.typ, o.HeadSize), g.Gains(g.typ, o.HeadSize)
		o.QRStd, o.KRStd = g.Blank(g.stat, q), g.Blank(g.stat, k)
	}
	return o
}

func (g generator) qkNormRoPE(o *device.QKNormRoPE) device.Op {
	o.QOut, o.KOut = g.maybe(o.QOut, o.Q), g.maybe(o.KOut, o.K)
	return o
}

func (g generator) qkNormRoPEBackward(f *device.QKNormRoPE) device.Op {
	f.Reference()
	o := &device.QKNormRoPEBackward{
		DQOut: g.normal(int(f.Q.Len)), DKOut: g.normal(int(f.K.Len)), Pos: f.Pos, Cos: f.Cos, Sin: f.Sin,
		Rows: f.Rows, Heads: f.Heads, KVHeads: f.KVHeads, HeadSize: f.HeadSize, Positions: f.Positions, Accumulate: g.coin(),
		RotarySize: f.RotarySize, UnitOffset: f.UnitOffset,
	}
	o.DQ, o.DK = g.maybe(o.DQOut, g.out(int(f.Q.Len))), g.maybe(o.DKOut, g.out(int(f.K.Len)))
	if !f.QWeight.Absent() {
		o.Q = f.Q
		o.K = f.K
		o.QWeight = f.QWeight
		o.KWeight = f.KWeight
		o.QRStd = f.QRStd
		o.KRStd = f.KRStd
		o.DQWeight, o.DKWeight = g.acc(f.HeadSize, o.Accumulate), g.acc(f.HeadSize, o.Accumulate)
		o.Parts = g.Blank(g.stat, device.QKNormParts(f.Rows, f.Heads)*2*f.HeadSize)
	}
	return o
}

// angle is RoPE's angle of a position for pair i of half pairs.
func angle(position, i, half int) float64 {
	return float64(position) * math.Pow(10000, -float64(i)/float64(half))
}
