package device_test

import (
	"bytes"
	"math"
	"strings"
	"testing"

	. "github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// quantize runs the reference and returns the payload. base may be absent.
func quantize(t *testing.T, m optest.Memory, src, base Tensor, bits int) Tensor {
	t.Helper()
	n := int(src.Len)
	op := &Quantize{Src: src, Base: base, Dst: m.Blank(I32, QuantizedLen(n, bits)), N: n, Bits: bits}
	mustRun(t, op)
	return op.Dst
}

// dequantize runs the reference on one payload of n values.
func dequantize(t *testing.T, m optest.Memory, payload Tensor, n, bits int) []float32 {
	t.Helper()
	op := &Dequantize{Src: payload, Dst: m.Blank(F32, n), N: n, Bits: bits, Parts: 1}
	mustRun(t, op)
	return op.Dst.F32()
}

func TestQuantizeLayout(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	// Three blocks of two groups are not zero: blocks 0, 2 and 15.
	const second, last = 2 * QuantBlock, 2*QuantGroup - 1
	for _, c := range []struct {
		bits, size int
		src        map[int]float64
		payload    map[int][]byte // by offset; all other bytes are zero
		decoded    map[int]float32
	}{
		{
			bits: 8, size: 2 * (16 + 1024),
			src: map[int]float64{0: 126.9, 1: -1, 2: 2.5, 3: 3.5, 4: -0.5, second: 1, second + 1: -63.4, last: 1},
			payload: map[int][]byte{
				0:          {0x80, 0x3f, 0, 0, 0x00, 0x3f}, // 126.9/127 and 63.4/127 round up to 1 and 0.5
				16:         {127, 0xff, 2, 4, 0},           // ties go to even
				16 + 256:   {2, 0x81},
				1040 + 14:  {0x02, 0x3c}, // 1/127 is 129.01×2⁻¹⁴, which rounds up to 130×2⁻¹⁴
				2*1040 - 1: {126},
			},
			decoded: map[int]float32{0: 127, 1: -1, 2: 2, 3: 4, second: 1, second + 1: -63.5, last: 126 * 130 * 0x1p-14},
		},
		{
			bits: 4, size: 2 * (16 + 512),
			src: map[int]float64{0: 6.99, 1: -1, 2: 2.5, 3: 3.5, 4: -0.5, second: 1, second + 1: -3.495, last: 1},
			payload: map[int][]byte{
				0:         {0x80, 0x3f, 0, 0, 0x00, 0x3f},
				16:        {0xf7, 0x42, 0},
				16 + 128:  {0x92},
				528 + 14:  {0x13, 0x3e}, // 1/7 is 146.29×2⁻¹⁰, which rounds up to 147×2⁻¹⁰
				2*528 - 1: {0x70},
			},
			decoded: map[int]float32{0: 7, 1: -1, 2: 2, 3: 4, second: 1, second + 1: -3.5, last: 7 * 147 * 0x1p-10},
		},
	} {
		want := make([]byte, c.size)
		for offset, data := range c.payload {
			copy(want[offset:], data)
		}
		payload := quantize(t, m, m.Floats(F32, last+1, func(i int) float64 { return c.src[i] }), Tensor{}, c.bits)
		if got := optest.Bytes(payload); !bytes.Equal(got, want) {
			t.Fatalf("%d bits: the payload is\n%x, want\n%x", c.bits, got, want)
		}
		for i, got := range dequantize(t, m, payload, last+1, c.bits) {
			if got != c.decoded[i] {
				t.Errorf("%d bits: value %d decodes to %v, want %v", c.bits, i, got, c.decoded[i])
			}
		}
	}
}

// The random blocks include both limits of the range, NaNs and infinities.
func TestQuantizeErrorBound(t *testing.T) {
	const n = 32 * QuantGroup
	m := optest.NewMemory(t, optest.Rand(t))
	for bits, limit := range map[int]float64{8: 127, 4: 7} {
		op := m.Quantize(F32, n, bits, false)
		mustRun(t, op)
		decoded := dequantize(t, m, op.Dst, n, bits)
		for first := 0; first < n; first += QuantBlock {
			block, largest := op.Src.F32()[first:][:QuantBlock], 0.0
			for _, x := range block {
				largest = math.Max(largest, math.Abs(float64(x)))
			}
			// Rounding up to bf16 adds at most 2⁻⁷ to the scale, and 2⁻¹⁴ covers the roundings in fp32.
			halfScale := largest / limit * (1 + 0x1p-7 + 0x1p-14) / 2
			for i, x := range block {
				got := float64(decoded[first+i])
				ok := math.IsNaN(got)
				if largest < 0x1p-100 {
					ok = got == 0
				} else if largest < 0x1p127 {
					ok = math.Abs(got-float64(x)) <= halfScale
				}
				if !ok {
					t.Fatalf("%d bits: %v decodes to %v in a block whose largest magnitude is %v", bits, x, got, largest)
				}
			}
		}
	}
}

func TestQuantizeKeepsNonFiniteValuesInTheirBlock(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, bits := range []int{8, 4} {
		for _, poison := range []float64{math.NaN(), math.Inf(1), math.Inf(-1)} {
			src := m.Normal(F32, QuantGroup, 0, 1)
			base := m.Normal(BF16, QuantGroup, 0, 1)
			at := rng.IntN(QuantGroup)
			optest.Set(src, at, poison)
			decoded := dequantize(t, m, quantize(t, m, src, Tensor{}, bits), QuantGroup, bits)
			quantize(t, m, src, base, bits)
			for i, x := range decoded {
				want := i/QuantBlock == at/QuantBlock
				if math.IsNaN(float64(x)) != want || math.IsNaN(optest.At(base, i)) != want {
					t.Fatalf("%d bits, %v at %d: value %d decodes to %v, and Base has %v", bits, poison, at, i, x, optest.At(base, i))
				}
			}
		}
	}
}

func TestDequantizeZeroPayloadKeepsDst(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	values := []float64{math.Copysign(0, -1), 0, 0x1p-130, -1.5, math.Inf(1)}
	for _, bits := range []int{8, 4} {
		for _, typ := range []DType{F32, BF16} {
			dst := m.Floats(typ, QuantGroup, func(i int) float64 { return values[i%len(values)] })
			want := bytes.Clone(optest.Bytes(dst))
			zeros := m.Ints(2*QuantizedLen(QuantGroup, bits), func(int) int { return 0 })
			mustRun(t, &Dequantize{Src: zeros, Dst: dst, N: QuantGroup, Bits: bits, Parts: 2, Accumulate: true})
			if !bytes.Equal(optest.Bytes(dst), want) {
				t.Errorf("%d bits, %v: Dst changed", bits, typ)
			}
		}
	}
}

func TestDequantizeSumsInOrderAndRoundsOnce(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, c := range []struct {
		typ    DType
		scales []float32 // of each part, whose first code is 1
		want   float64   // with 1 in Dst
	}{
		{F32, []float32{0x1p24, -0x1p24, 0.5}, 0.5},   // 1+2²⁴ rounds to 2²⁴
		{BF16, []float32{0x1p-8, 0x1p-8}, 1 + 0x1p-7}, // 1+2⁻⁸ would round to 1 in bf16
	} {
		words := QuantizedLen(QuantGroup, 8)
		src := m.Ints(len(c.scales)*words, func(int) int { return 0 })
		for part, scale := range c.scales {
			src.I32()[part*words], src.I32()[part*words+4] = int32(ToBF16(scale)), 1
		}
		dst := m.Floats(c.typ, QuantGroup, func(int) float64 { return 1 })
		mustRun(t, &Dequantize{Src: src, Dst: dst, N: QuantGroup, Bits: 8, Parts: len(c.scales), Accumulate: true})
		if got := optest.At(dst, 0); got != c.want {
			t.Errorf("%v: 1 plus %v is %v, want %v", c.typ, c.scales, got, c.want)
		}
	}
}

// Each delta carries what the earlier ones lost, so Base reaches Src without a residual buffer.
func TestQuantizedDeltasConvergeAndKeepReplicasEqual(t *testing.T) {
	const n, rounds = 2 * QuantGroup, 24
	m := optest.NewMemory(t, optest.Rand(t))
	for _, bits := range []int{8, 4} {
		for _, typ := range []DType{F32, BF16} {
			src := m.Normal(F32, n, 0, 1)
			base := m.Normal(typ, n, 0, 1)
			replica := m.Blank(typ, n)
			want := m.Blank(typ, n)
			mustRun(t, &Copy{Src: base, Dst: replica, N: n})
			mustRun(t, &Cast{Src: src, Dst: want, N: n})
			var payload Tensor
			for round := range rounds {
				payload = quantize(t, m, src, base, bits)
				mustRun(t, &Dequantize{Src: payload, Dst: replica, N: n, Bits: bits, Parts: 1, Accumulate: true})
				if !bytes.Equal(optest.Bytes(replica), optest.Bytes(base)) {
					t.Fatalf("%d bits, %v: the replica differs from Base after delta %d", bits, typ, round)
				}
			}
			if !bytes.Equal(optest.Bytes(base), optest.Bytes(want)) {
				t.Errorf("%d bits, %v: Base differs from Src after %d deltas", bits, typ, rounds)
			}
			if !bytes.Equal(optest.Bytes(payload), make([]byte, payload.Bytes())) {
				t.Errorf("%d bits, %v: the last delta is not zero", bits, typ)
			}
		}
	}
}

func TestQuantizeCheck(t *testing.T) {
	floats, payload := Tensor{Type: F32, Len: QuantGroup}, Tensor{Type: I32, Len: 260}
	for want, op := range map[string]Op{
		"N is 128, want a positive multiple of 1024": &Quantize{Src: floats, Dst: payload, N: QuantBlock, Bits: 8},
		"Bits is 2, want 8 or 4":                     &Quantize{Src: floats, Dst: payload, N: QuantGroup, Bits: 2},
		"Dst has 260 elements, want 132":             &Quantize{Src: floats, Dst: payload, N: QuantGroup, Bits: 4},
		"Src has 260 elements, want 520":             &Dequantize{Src: payload, Dst: floats, N: QuantGroup, Bits: 8, Parts: 2},
		"Parts is 0":                                 &Dequantize{Src: payload, Dst: floats, N: QuantGroup, Bits: 8},
	} {
		if err := op.Check(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", Format(op), err, want)
		}
	}
}
