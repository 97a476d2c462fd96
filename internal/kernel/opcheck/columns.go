package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(bitExact[*device.SplitColumns], generator.splitColumns)
	register(bitExact[*device.JoinColumns], generator.joinColumns)
	register(bitExact[*device.ResizeRows], generator.resizeRows)
	registerLarge(func(v Vectors) device.Op {
		const head, padded = 80, 128
		rows := v.N / padded
		return &device.ResizeRows{
			Src: view(v.X, device.F32, rows*head), Dst: view(v.Z, device.F32, rows*padded), Rows: rows, SrcDim: head, DstDim: padded,
		}
	})
}

func (g generator) splitColumns() device.Op {
	rows, dim := g.matrix()
	return &device.SplitColumns{Src: g.normal(2 * rows * dim), Left: g.out(rows * dim), Right: g.out(rows * dim), Rows: rows, Dim: dim}
}

func (g generator) joinColumns() device.Op {
	rows, dim := g.matrix()
	return &device.JoinColumns{Left: g.normal(rows * dim), Right: g.normal(rows * dim), Dst: g.out(2 * rows * dim), Rows: rows, Dim: dim}
}

func (g generator) resizeRows() device.Op {
	o := &device.ResizeRows{Rows: g.size(g.between(1, 70), smallRows)}
	o.SrcDim = g.size(g.oneOf(72, 128, g.between(1, 150)), 80)
	o.DstDim = g.size(g.oneOf(80, 128, g.between(1, 150)), 128)
	o.Src, o.Dst = g.normal(o.Rows*o.SrcDim), g.out(o.Rows*o.DstDim)
	return o
}
