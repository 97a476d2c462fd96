package opcheck

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.QKNormRoPE) contract { return contract{terms: o.HeadSize} }, generator.qkNormRoPE)
	register(func(o *device.QKNormRoPEBackward) contract { return contract{terms: max(o.Rows*o.Heads, o.HeadSize)} }, generator.qkNormRoPEBackward)
}

// heads returns query heads, key-value heads and a head size.
func (g generator) heads() (heads, kvHeads, size int) {
	if g.small {
		return 4, 2, g.headSize
	}
	kvHeads = g.between(1, 3)
	return kvHeads * g.between(1, 4), kvHeads, g.oneOf(2, 6, 16, 64, 80, 128)
}

func (g generator) rope() *device.QKNormRoPE {
	o := &device.QKNormRoPE{Rows: g.size(g.between(1, 70), smallRows), Positions: g.size(g.between(1, 90), smallRows), Eps: 1e-6}
	o.Heads, o.KVHeads, o.HeadSize = g.heads()
	q, k, half := o.Rows*o.Heads, o.Rows*o.KVHeads, o.HeadSize/2
	o.Q, o.K = g.normal(q*o.HeadSize), g.normal(k*o.HeadSize)
	o.Pos = g.Ints(o.Rows, func(int) int { return g.rng.IntN(o.Positions) })
	o.Cos = g.Floats(g.stat, o.Positions*half, func(i int) float64 { return math.Cos(angle(i/half, i%half, half)) })
	o.Sin = g.Floats(g.stat, o.Positions*half, func(i int) float64 { return math.Sin(angle(i/half, i%half, half)) })
	o.QOut, o.KOut = g.out(q*o.HeadSize), g.out(k*o.HeadSize)
	if g.coin() {
		o.QWeight, o.KWeight = g.Gains(g.typ, o.HeadSize), g.Gains(g.typ, o.HeadSize)
		o.QRStd, o.KRStd = g.Blank(g.stat, q), g.Blank(g.stat, k)
	}
	return o
}

func (g generator) qkNormRoPE() device.Op {
	o := g.rope()
	o.QOut, o.KOut = g.maybe(o.QOut, o.Q), g.maybe(o.KOut, o.K)
	return o
}

func (g generator) qkNormRoPEBackward() device.Op {
	f := g.rope()
	f.Reference()
	o := &device.QKNormRoPEBackward{
		DQOut: g.normal(int(f.Q.Len)), DKOut: g.normal(int(f.K.Len)), Pos: f.Pos, Cos: f.Cos, Sin: f.Sin,
		Rows: f.Rows, Heads: f.Heads, KVHeads: f.KVHeads, HeadSize: f.HeadSize, Positions: f.Positions, Accumulate: g.coin(),
	}
	o.DQ, o.DK = g.maybe(o.DQOut, g.out(int(f.Q.Len))), g.maybe(o.DKOut, g.out(int(f.K.Len)))
	if !f.QWeight.Absent() {
		o.Q, o.K, o.QWeight, o.KWeight, o.QRStd, o.KRStd = f.Q, f.K, f.QWeight, f.KWeight, f.QRStd, f.KRStd
		o.DQWeight, o.DKWeight = g.acc(f.HeadSize, o.Accumulate), g.acc(f.HeadSize, o.Accumulate)
		o.Parts = g.Blank(g.stat, device.QKNormParts(f.Rows, f.Heads)*2*f.HeadSize)
	}
	return o
}

// angle is RoPE's angle of a position for pair i of half pairs.
func angle(position, i, half int) float64 {
	return float64(position) * math.Pow(10000, -float64(i)/float64(half))
}
