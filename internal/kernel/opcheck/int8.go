package opcheck

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
)

func init() {
	// A NaN's payload is unspecified.
	register(func(*device.QuantizeInt8) contract { return contract{anyNaN: true} }, generator.quantizeInt8)
	register(func(*device.MatMulInt8) contract { return contract{anyNaN: true} }, generator.matMulInt8)
	registerLarge(func(v Vectors) device.Op {
		dim := largeInt8Width(v)
		rows := v.N / dim / 2
		return &device.QuantizeInt8{
			X: view(v.X, device.F32, rows*dim), Codes: view(v.Y, device.I32, rows*dim/4),
			Scales: view(v.Z, device.F32, rows), Rows: rows, Dim: dim,
		}
	})
	registerLarge(func(v Vectors) device.Op { // arbitrary bytes are slower than real codes on x86-64 without VNNI
		n := largeInt8Width(v)
		return &device.MatMulInt8{
			A: view(v.X, device.I32, n*n/4), AScales: view(v.X, device.F32, n),
			B: view(v.Y, device.I32, n*n/4), BScales: view(v.X, device.F32, n),
			C: view(v.Z, device.F32, n*n), M: n, N: n, K: n, ScaleStride: 1, TransB: true,
			Scratch: view(v.Y, device.I32, v.N).Slice(int64(n*n/4), int64(v.N-n*n/4)),
		}
	})
}

// largeInt8Width returns the largest power of two, from 4 to 1,024, whose square fits v.
func largeInt8Width(v Vectors) int {
	n := 4
	for n < 1024 && 4*n*n <= v.N {
		n *= 2
	}
	return n
}

// int8Width returns the width of a pretrained matrix, or any other, so that all sizes of the transform occur.
func (g generator) int8Width() int {
	return g.size(g.oneOf(64*g.between(1, 4), g.between(1, 40)<<g.between(0, 3)), 128)
}

func (g generator) quantizeInt8() device.Op {
	return g.QuantizeInt8(g.typ, g.size(g.between(1, 40), smallRows), g.int8Width(), g.coin())
}

func (g generator) matMulInt8() device.Op {
	o := device.MatMulInt8{
		M: g.size(g.between(1, 70), smallRows), N: g.int8Width(), K: g.int8Width(),
		TransB: g.coin(), Accumulate: g.coin(),
	}
	return g.MatMulInt8(o, g.typ, o.TransB && !o.Accumulate && g.coin())
}

// QuantizeInt8 returns the quantization of random rows of different magnitudes, some of which are zero.
func (m Memory) QuantizeInt8(typ device.DType, rows, dim int, columnScales bool) *device.QuantizeInt8 {
	var magnitude float64
	o := &device.QuantizeInt8{Codes: m.Blank(device.I32, rows*((dim+3)/4)), Scales: m.Blank(device.F32, rows), Rows: rows, Dim: dim}
	o.X = m.Floats(typ, rows*dim, func(i int) float64 {
		if i%dim == 0 {
			magnitude = math.Ldexp(float64(min(m.rng.IntN(8), 1)), m.rng.IntN(40)-20)
		}
		return magnitude * m.rng.NormFloat64()
	})
	if columnScales {
		o.ScaleStride = 1 + m.rng.IntN(3)
		o.ColumnScales, o.Scratch = m.int8Scales(dim*o.ScaleStride), m.Blank(device.F32, dim)
	}
	return o
}

// MatMulInt8 gives o, which has sizes and flags, random operands and a C of typ.
func (m Memory) MatMulInt8(o device.MatMulInt8, typ device.DType, bias bool) *device.MatMulInt8 {
	o.A = m.int8Codes(o.M, o.K)
	o.AScales = m.int8Scales(o.M)
	o.B = m.int8Codes(1, o.N*o.K)
	if o.TransB {
		o.ScaleStride = 1 + m.rng.IntN(3)
		o.BScales = m.int8Scales(o.N * o.ScaleStride)
	}
	if bias {
		o.Bias = m.Normal(typ, o.N, 0, 1)
	}
	o.C = m.Blank(typ, o.M*o.N)
	if o.Accumulate {
		o.C = m.Normal(typ, o.M*o.N, 0, 1)
	}
	o.Scratch = m.Blank(device.I32, int8gemm.ScratchLen(&o))
	return &o
}

func (m Memory) int8Scales(n int) device.Tensor {
	return m.Floats(device.F32, n, func(int) float64 { return (0.5 + m.rng.Float64()) / 256 })
}

// int8Codes returns rows of random codes, each padded with zeros to whole words.
func (m Memory) int8Codes(rows, width int) device.Tensor {
	words := (width + 3) / 4
	t := m.Blank(device.I32, rows*words)
	for i, codes := 0, Bytes(t); i < len(codes); i++ {
		codes[i] = byte(m.rng.IntN(255) - 127)
		if i%(4*words) >= width {
			codes[i] = 0
		}
	}
	return t
}
