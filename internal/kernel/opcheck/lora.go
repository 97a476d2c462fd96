package opcheck

import "github.com/gofsdp/gofsdp/device"

func init() {
	register(bitExact[*device.Scale], generator.scale)
	register(bitExact[*device.DequantizeNF4], generator.dequantizeNF4)
	registerLarge(func(v Vectors) device.Op { return &device.Scale{X: v.Z, N: v.N, Factor: 1} })
	registerLarge(func(v Vectors) device.Op {
		return &device.DequantizeNF4{Codes: view(v.X, device.I32, (v.N+7)/8), Absmax: view(v.Y, device.F32, (v.N+63)/64), Dst: v.Z, N: v.N}
	})
}

func (g generator) scale() device.Op {
	n := g.count()
	return &device.Scale{X: g.normal(n), N: n, Factor: float32(4 * g.rng.NormFloat64())}
}

func (g generator) dequantizeNF4() device.Op { return g.NF4(g.typ, g.count()) }

// NF4 returns the dequantization of n random codes to typ. Absmax has either of its types.
func (m Memory) NF4(typ device.DType, n int) *device.DequantizeNF4 {
	scales := []device.DType{device.F32, device.BF16}[m.rng.IntN(2)]
	return &device.DequantizeNF4{
		Codes:  m.Ints((n+7)/8, func(int) int { return int(int32(m.rng.Uint32())) }),
		Absmax: m.Floats(scales, (n+63)/64, func(int) float64 { return m.rng.Float64() }),
		Dst:    m.Blank(typ, n), N: n,
	}
}
