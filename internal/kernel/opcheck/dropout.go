package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(bitExact[*device.Dropout], generator.dropout)
	registerLarge(func(v Vectors) device.Op {
		dim := min(v.N, 1024)
		rows := v.N / dim
		return &device.Dropout{
			X: view(v.X, device.F32, rows*dim), Keys: view(v.Y, device.I32, rows), Out: view(v.Z, device.F32, rows*dim),
			Rows: rows, Dim: dim, Threshold: 1 << 30, Scale: 4.0 / 3,
		}
	})
}

func (g generator) dropout() device.Op {
	rows, dim := g.matrix()
	o := &device.Dropout{
		X: g.normal(rows * dim), Keys: g.Ints(rows, func(int) int { return int(int32(g.rng.Uint32())) }), Rows: rows, Dim: dim,
		Seed: g.rng.Uint32(), Threshold: g.rng.Uint32() / 2, Scale: 1 + g.rng.Float32(), Accumulate: g.coin(),
	}
	o.Out = g.out(rows * dim)
	if o.Accumulate {
		o.Out = g.normal(rows * dim)
	}
	return o
}
