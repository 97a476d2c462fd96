package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(bitExact[*device.GatherRows], generator.gatherRows)
	register(bitExact[*device.ScatterRows], generator.scatterRows)
	register(bitExact[*device.ScaleRows], generator.scaleRows)
	registerLarge(func(v Vectors) device.Op {
		dim := min(v.N, 1024)
		rows := v.N / dim
		return &device.ScaleRows{
			X: view(v.X, device.F32, rows*dim), Weights: view(v.Y, device.F32, rows), Out: view(v.Z, device.F32, rows*dim), Rows: rows, Dim: dim,
		}
	})
}

// matrix returns the shape of a row operation's operand.
func (g generator) matrix() (rows, dim int) {
	return g.size(g.between(1, 70), smallRows), g.size(g.oneOf(1, g.between(1, 150), 8*g.between(1, 200)), smallWidth)
}

func (g generator) gatherRows() device.Op {
	rows, dim := g.matrix()
	o := &device.GatherRows{Rows: rows, Dim: dim, SrcRows: g.between(1, 2*rows)}
	o.Src, o.Dst = g.normal(o.SrcRows*dim), g.out(rows*dim)
	o.Index = g.Ints(rows, func(int) int { return g.rng.IntN(o.SrcRows) })
	if g.typ == device.F32 && o.SrcRows%3 == 0 {
		o.Src, o.Dst = g.Ints(o.SrcRows*dim, func(i int) int { return i - 1 }), g.Blank(device.I32, rows*dim)
	}
	return o
}

func (g generator) scatterRows() device.Op {
	rows, dim := g.matrix()
	o := &device.ScatterRows{Rows: g.between(1, rows), Dim: dim, DstRows: rows}
	o.Src, o.Dst = g.normal(o.Rows*dim), g.out(rows*dim)
	slots := g.rng.Perm(rows + 1)
	o.Slot = g.Ints(rows, func(t int) int { return slots[t] })
	return o
}

// scaleRows has zero weights, whose products with negative elements must be +0.
func (g generator) scaleRows() device.Op {
	rows, dim := g.matrix()
	o := &device.ScaleRows{X: g.normal(rows * dim), Rows: rows, Dim: dim}
	o.Weights = g.Floats(g.stat, rows, func(int) float64 { return float64(g.oneOf(0, 1, 1, 1)) * g.rng.NormFloat64() })
	o.Out = g.maybe(o.X, g.out(rows*dim))
	return o
}
