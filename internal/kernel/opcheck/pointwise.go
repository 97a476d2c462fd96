package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(bitExact[*device.Embed], generator.embed)
	register(func(o *device.EmbedBackward) contract { return contract{terms: o.Rows} }, generator.embedBackward)
	register(func(*device.SwiGLU) contract { return contract{terms: 1} }, generator.swiGLU)
	register(func(*device.SwiGLUBackward) contract { return contract{terms: 1} }, generator.swiGLUBackward)
	register(bitExact[*device.Cast], generator.cast)
	register(func(*device.Copy) contract { return contract{untyped: true} }, generator.copy)
	register(bitExact[*device.Fill], generator.fill)
	registerLarge(func(v Vectors) device.Op { return &device.Cast{Src: v.X, Dst: view(v.Z, device.BF16, v.N), N: v.N} })
	registerLarge(func(v Vectors) device.Op { return &device.Copy{Src: v.X, Dst: v.Z, N: v.N} })
	registerLarge(func(v Vectors) device.Op { return &device.Fill{Dst: v.Z, N: v.N} })
}

func (g generator) embed() device.Op {
	o := &device.Embed{Rows: g.between(1, 70), Dim: g.between(1, 150), Vocab: g.oneOf(1, 33, 257)}
	o.Rows = g.size(o.Rows, smallRows, smallRows+1)
	o.Dim = g.size(o.Dim, smallWidth)
	o.Vocab = g.size(o.Vocab, 12)
	o.Table, o.Out = g.normal(o.Vocab*o.Dim), g.out(o.Rows*o.Dim)
	o.IDs = g.Ints(o.Rows, func(int) int { return g.rng.IntN(o.Vocab) })
	if o.Sharded = o.Rows%2 == 0; o.Sharded { // the middle half, which can start and end inside a row
		o.First = o.Vocab * o.Dim / 4
		o.Table = o.Table.Slice(int64(o.First), (o.Table.Len+1)/2)
	}
	return o
}

func (g generator) embedBackward() device.Op {
	o := &device.EmbedBackward{Rows: g.between(1, 70), Dim: g.between(1, 150), Vocab: g.oneOf(1, 33, 257)}
	o.Rows = g.size(o.Rows, smallRows)
	o.Dim = g.size(o.Dim, smallWidth)
	o.Vocab = g.size(o.Vocab, 12)
	o.DOut, o.DTable = g.normal(o.Rows*o.Dim), g.acc(o.Vocab*o.Dim, true)
	o.IDs = g.Ints(o.Rows, func(int) int { return g.rng.IntN(o.Vocab) })
	if o.Sharded = o.IDs.I32()[0]%2 == 1; o.Sharded { // the middle half
		o.FirstRow = o.Vocab / 4
		o.DTable = o.DTable.Slice(0, int64(o.Vocab/2*o.Dim))
	}
	return o
}

func (g generator) swiGLU() device.Op {
	n := g.count()
	o := &device.SwiGLU{Gate: g.Normal(g.typ, n, 0, 4), Up: g.normal(n), N: n, Sigmoid: g.coin()}
	o.Out = g.maybe(o.Gate, o.Up, g.out(n))
	return o
}

func (g generator) swiGLUBackward() device.Op {
	n := g.count()
	o := &device.SwiGLUBackward{Gate: g.Normal(g.typ, n, 0, 4), Up: g.normal(n), DOut: g.normal(n), N: n, Sigmoid: g.coin()}
	if o.Sigmoid && g.coin() { // saturated gates, whose small gradients must keep their relative accuracy
		o.Gate = g.Normal(g.typ, n, 10, 1)
	}
	o.DGate, o.DUp = g.maybe(o.Gate, o.DOut, g.out(n)), g.maybe(o.Up, g.out(n))
	return o
}

func (g generator) cast() device.Op {
	n := g.count()
	to := []device.DType{device.F32, device.BF16, g.typ}[g.rng.IntN(3)]
	return &device.Cast{Src: g.normal(n), Dst: g.Blank(to, n), N: n}
}

func (g generator) copy() device.Op {
	n := g.count()
	return &device.Copy{Src: g.normal(n), Dst: g.out(n), N: n}
}

func (g generator) fill() device.Op {
	n := g.count()
	typ := []device.DType{g.typ, g.typ, device.I32}[g.rng.IntN(3)]
	return &device.Fill{Dst: g.Blank(typ, n), N: n, Value: float32(g.between(-3, 3))}
}
