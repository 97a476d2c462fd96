package device

import (
	"encoding/binary"
	"math"
)

func init() { register(&Quantize{}, &Dequantize{}) }

// The layout of a quantized vector. It is a sequence of groups of QuantGroup values, so any range
// of whole groups is a quantized vector too. A group starts with the bf16 scales of its eight blocks
// of QuantBlock values. The two's complement codes follow: one per byte with 8 bits, and two per
// byte, the first in the low nibble, with 4 bits.
//
// A value is its code times its block's scale. That product is exact in fp32, so the results do
// not depend on whether an implementation fuses it with an addition. Every implementation gives the
// same bits, except that the sign and payload of a decoded NaN are unspecified.
const (
	QuantBlock = 128
	QuantGroup = 1024

	quantScaleBytes = 2 * QuantGroup / QuantBlock
	// quantFloor keeps scales and their reciprocals in the normal range of fp32.
	quantFloor = 0x1p-100
	// quantCeiling keeps a code times its scale finite, although the scale is rounded up.
	quantCeiling = 0x1p127
	nanScale     = 0x7fc0
)

// QuantizedLen returns the number of I32 elements that hold n quantized values of the given width.
func QuantizedLen(n, bits int) int { return n / QuantGroup * (quantScaleBytes + QuantGroup*bits/8) / 4 }

// Quantize encodes N values with Bits bits each. All arithmetic is in fp32.
//
// With m the largest magnitude in a block and L = 2^(Bits−1)−1, the scale is m×(1/L) rounded up to
// bf16, and a code is x×(1/scale) rounded to nearest even. If m is below 2⁻¹⁰⁰, the scale is zero. If
// m is NaN or at least 2¹²⁷, infinity included, the scale is NaN (0x7fc0). The codes are zero in both cases.
//
// If Base is present, the values are the differences Src−Base, with Src first rounded to Base's type.
// The decoded differences are then added to Base, exactly as Dequantize with Accumulate adds them.
type Quantize struct {
	Src  Tensor `op:"r"`  // [N] F32
	Base Tensor `op:"rw"` // [N], optional
	Dst  Tensor `op:"w"`  // [QuantizedLen(N, Bits)] I32

	N    int // a multiple of QuantGroup
	Bits int // 8 or 4
}

// Check implements Op.
func (o *Quantize) Check() error {
	c := check(o)
	c.quantized(o.N, o.Bits)
	c.tensor("Src", o.Src, false, o.N, F32)
	c.tensor("Base", o.Base, true, o.N, F32, BF16)
	c.tensor("Dst", o.Dst, false, QuantizedLen(o.N, o.Bits), I32)
	return c.err()
}

// Cost implements Op.
func (o *Quantize) Cost() Cost { return Cost{2 * int64(o.N), bytesOf(o.Src, o.Base, o.Base, o.Dst)} }

// Reference implements Op.
func (o *Quantize) Reference() {
	xs := append([]float32(nil), o.Src.F32()...)
	if !o.Base.Absent() {
		for i, base := range load(o.Base) {
			if o.Base.Type == BF16 {
				xs[i] = FromBF16(ToBF16(xs[i]))
			}
			xs[i] -= float32(base)
		}
	}
	out := raw(o.Dst)
	clear(out)
	for first := 0; first < o.N; first += QuantBlock {
		block := xs[first : first+QuantBlock]
		scaleBytes, codes := quantBlockAt(out, first, o.Bits)
		bits := quantScale(block, o.Bits)
		binary.LittleEndian.PutUint16(scaleBytes, bits)
		if bits == 0 || bits == nanScale {
			continue
		}
		inverse := 1 / FromBF16(bits)
		for i, x := range block {
			code := byte(int8(math.RoundToEven(float64(float32(x*inverse))))) & byte(1<<o.Bits-1)
			codes[i*o.Bits/8] |= code << (i * o.Bits % 8)
		}
	}
	if !o.Base.Absent() {
		(&Dequantize{Src: o.Dst, Dst: o.Base, N: o.N, Bits: o.Bits, Parts: 1, Accumulate: true}).Reference()
	}
}

// quantScale returns the bits of a block's scale.
func quantScale(block []float32, bits int) uint16 {
	var largest float32
	for _, x := range block {
		largest = max(largest, x, -x) // NaN if x is
	}
	switch {
	case largest < quantFloor:
		return 0
	case largest < quantCeiling:
		limit := float32(int(1)<<(bits-1) - 1)
		return uint16((math.Float32bits(largest*(1/limit)) + 0xffff) >> 16)
	}
	return nanScale
}

// quantBlockAt returns the scale and the codes of the block that starts at value first.
func quantBlockAt(data []byte, first, bits int) (scale, codes []byte) {
	group, within := data[4*QuantizedLen(first, bits):], first%QuantGroup
	return group[2*within/QuantBlock:], group[quantScaleBytes+within*bits/8:]
}

// Dequantize decodes Parts vectors that Quantize wrote, which follow each other in Src, and sums them.
// The sum starts at Dst with Accumulate and otherwise at zero, adds the parts in order in fp32, and
// is then rounded to Dst's type. A block whose scale is zero is skipped, so it keeps a negative zero.
type Dequantize struct {
	Src Tensor `op:"r"`   // [Parts×QuantizedLen(N, Bits)] I32
	Dst Tensor `op:"acc"` // [N]

	N          int // a multiple of QuantGroup
	Bits       int // 8 or 4
	Parts      int
	Accumulate bool
}

// Check implements Op.
func (o *Dequantize) Check() error {
	c := check(o)
	c.quantized(o.N, o.Bits)
	c.positive("Parts", o.Parts)
	c.tensor("Src", o.Src, false, o.Parts*QuantizedLen(o.N, o.Bits), I32)
	c.tensor("Dst", o.Dst, false, o.N, F32, BF16)
	return c.err()
}

// Cost implements Op.
func (o *Dequantize) Cost() Cost {
	cost := Cost{2 * int64(o.N) * int64(o.Parts), bytesOf(o.Src, o.Dst)}
	if o.Accumulate {
		cost.Bytes += o.Dst.Bytes()
	}
	return cost
}

// Reference implements Op.
func (o *Dequantize) Reference() {
	sums := loadAcc(o.Dst, o.Accumulate)
	for first := 0; first < o.Parts*o.N; first += QuantBlock {
		scaleBytes, codes := quantBlockAt(raw(o.Src), first, o.Bits)
		scale, block := FromBF16(binary.LittleEndian.Uint16(scaleBytes)), sums[first%o.N:][:QuantBlock]
		if scale == 0 {
			continue
		}
		for i, sum := range block {
			code := int8(codes[i*o.Bits/8]>>(i*o.Bits%8)<<(8-o.Bits)) >> (8 - o.Bits)
			block[i] = float64(float32(sum) + float32(code)*scale)
		}
	}
	store(o.Dst, sums)
}

// quantized requires whole groups and a supported width.
func (c *checker) quantized(n, bits int) {
	if n < 1 || n%QuantGroup != 0 {
		c.failf("N is %d, want a positive multiple of %d", n, QuantGroup)
	}
	if bits != 8 && bits != 4 {
		c.failf("Bits is %d, want 8 or 4", bits)
	}
}
