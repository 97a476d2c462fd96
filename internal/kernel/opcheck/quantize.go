package opcheck

import (
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	register(func(o *device.Quantize) contract { return quantizeContract(o.Bits) }, generator.quantize)
	register(func(o *device.Dequantize) contract { return quantizeContract(o.Bits) }, generator.dequantize)
	registerLarge(func(v Vectors) device.Op {
		n, payload := v.quantized()
		return &device.Quantize{Src: view(v.X, device.F32, n), Dst: payload, N: n, Bits: 8}
	})
	registerLarge(func(v Vectors) device.Op {
		n, payload := v.quantized()
		return &device.Dequantize{Src: payload, Dst: view(v.Y, device.F32, n), N: n, Bits: 8, Parts: 1}
	})
}

func quantizeContract(bits int) contract {
	return contract{anyNaN: true, variant: fmt.Sprintf("int%d", bits)}
}

// quantized returns the number of elements in whole groups, and memory for their 8-bit encoding.
func (v Vectors) quantized() (n int, payload device.Tensor) {
	n = v.N / device.QuantGroup * device.QuantGroup
	return n, view(v.Z, device.I32, device.QuantizedLen(n, 8))
}

func (g generator) quantize() device.Op {
	return g.Quantize(g.decodedType(), g.quantizedCount(), g.oneOf(8, 4), g.coin())
}

func (g generator) dequantize() device.Op {
	return g.Dequantize(g.decodedType(), g.quantizedCount(), g.oneOf(8, 4), g.size(g.between(1, 8), 5), g.coin())
}

func (g generator) quantizedCount() int {
	return device.QuantGroup * g.size(g.oneOf(1, g.between(2, 5), g.between(2, 5)), 3)
}

// decodedType returns the type of Quantize.Base and Dequantize.Dst, which cannot be F64.
func (g generator) decodedType() device.DType {
	if g.typ == device.BF16 {
		return device.BF16
	}
	return device.F32
}

// Quantize returns the quantization of n values, in blocks of every kind that the contract
// distinguishes. With delta it has a Base of type typ.
func (m Memory) Quantize(typ device.DType, n, bits int, delta bool) *device.Quantize {
	o := &device.Quantize{Dst: m.Blank(device.I32, device.QuantizedLen(n, bits)), N: n, Bits: bits}
	if delta {
		o.Base = m.quantizeBase(typ, n)
	}
	var block []float64
	o.Src = m.Floats(device.F32, n, func(i int) float64 {
		if i%device.QuantBlock == 0 {
			block = m.quantizeBlock(bits)
		}
		if delta {
			return At(o.Base, i) + block[i%device.QuantBlock]
		}
		return block[i%device.QuantBlock]
	})
	return o
}

// Dequantize returns the sum of several vectors that the reference of Quantize encoded.
func (m Memory) Dequantize(typ device.DType, n, bits, parts int, accumulate bool) *device.Dequantize {
	encode := m.Quantize(typ, parts*n, bits, false)
	encode.Reference()
	o := &device.Dequantize{Src: encode.Dst, N: n, Bits: bits, Parts: parts, Accumulate: accumulate}
	if accumulate {
		o.Dst = m.quantizeBase(typ, n)
	} else {
		o.Dst = m.Blank(typ, n)
	}
	return o
}

// quantizeBase returns values to add decoded ones to. Some blocks are all signed zeros, so that
// differences from them are exact. The others have a few zeros, subnormals and, rarely, non-finite values.
func (m Memory) quantizeBase(typ device.DType, n int) device.Tensor {
	zeros := false
	return m.Floats(typ, n, func(i int) float64 {
		if i%device.QuantBlock == 0 {
			zeros = m.rng.IntN(3) == 0
		}
		switch x := m.rng.NormFloat64(); {
		case zeros || m.rng.IntN(16) == 0:
			return math.Copysign(0, x)
		case m.rng.IntN(256) == 0:
			return x * 0x1p-129
		case m.rng.IntN(4096) == 0:
			return m.nonFinite()
		default:
			return x
		}
	})
}

// quantizeBlock returns one block of values. Half of the blocks are edge cases.
func (m Memory) quantizeBlock(bits int) []float64 {
	block := make([]float64, device.QuantBlock)
	fill := func(f func() float64) {
		for i := range block {
			block[i] = f()
		}
	}
	// upTo fills the block with values whose largest magnitude is exactly largest.
	upTo := func(largest float32) {
		fill(func() float64 { return float64(largest) * (2*m.rng.Float64() - 1) })
		block[m.rng.IntN(len(block))] = math.Copysign(float64(largest), m.rng.NormFloat64())
	}
	// around returns x or the fp32 number below it.
	around := func(x float32) float32 { return math.Float32frombits(math.Float32bits(x) - m.rng.Uint32N(2)) }
	limit, unit := 1<<(bits-1)-1, math.Ldexp(1, -m.rng.IntN(12))
	switch m.rng.IntN(16) {
	case 0, 1:
		upTo(0) // zeros of both signs
	case 2:
		upTo(float32(math.Ldexp(1, -90-m.rng.IntN(55)))) // down to subnormals
	case 3:
		upTo(around(0x1p-100)) // the limit of a zero scale
	case 4:
		upTo([]float32{around(0x1p127), around(0x1p127), math.MaxFloat32}[m.rng.IntN(3)]) // the limit of a NaN scale
	case 5:
		fill(m.rng.NormFloat64)
		block[m.rng.IntN(len(block))] = m.nonFinite()
	case 6, 7: // ties: the scale is unit, and the values are multiples of half of it
		fill(func() float64 { return unit * float64(m.rng.IntN(4*limit-1)-2*limit+1) / 2 })
		block[m.rng.IntN(len(block))] = unit * float64(limit) * (1 - 0x1p-10)
	default:
		fill(func() float64 { return unit * m.rng.NormFloat64() })
	}
	return block
}

// nonFinite returns an infinity or a NaN. A NaN of all ones overflows in a careless rounding to bf16.
func (m Memory) nonFinite() float64 {
	return []float64{math.NaN(), math.Float64frombits(math.MaxUint64), math.Inf(1), math.Inf(-1)}[m.rng.IntN(4)]
}
