package kernels

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The shapes split the weight gradient into several partial sums, with a shorter last part and empty parts for K.
func TestQKNormWeightGradientWithPartialSums(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	for _, c := range []struct {
		typ               device.DType
		rows, heads, size int
	}{
		{device.F32, 701, 24, 16},
		{device.BF16, 701, 24, 16},
		{device.F32, 1501, 24, 2},
		{device.BF16, 1501, 24, 2},
		{device.F32, 1300, 24, 2},
		{device.BF16, 1300, 24, 2},
		{device.F32, 2100, 24, 2},
		{device.F32, 2740, 24, 2},
		{device.BF16, 2740, 24, 2},
		{device.BF16, 2100, 24, 2},
		// These row counts end in each of the four iterations of the unrolled loop.
		{device.F32, 100, 1, 8},
		{device.F32, 612, 1, 2},
		{device.F32, 1124, 1, 8},
		{device.F32, 1636, 1, 2},
		{device.F32, 2148, 1, 8},
		{device.BF16, 100, 1, 2},
		{device.BF16, 612, 1, 16},
		{device.BF16, 1124, 1, 2},
		{device.BF16, 1636, 1, 16},
		{device.BF16, 2148, 1, 2},
		{device.F32, 612, 1, 8},
		{device.F32, 1124, 1, 2},
		{device.F32, 1636, 1, 8},
		{device.F32, 2148, 1, 2},
		{device.BF16, 612, 1, 2},
		{device.BF16, 1124, 1, 16},
		{device.BF16, 1636, 1, 2},
		{device.BF16, 2148, 1, 16},
	} {
		const kvHeads, positions = 1, 5
		typ, rows, heads, size := c.typ, c.rows, c.heads, c.size
		q := rows * heads * size
		k := rows * kvHeads * size
		stat := device.F32
		o := &device.QKNormRoPEBackward{
			DQOut: memory.Normal(typ, q, 0, 1), DKOut: memory.Normal(typ, k, 0, 1),
			Q: memory.Normal(typ, q, 0, 1), K: memory.Normal(typ, k, 0, 1),
			QWeight: memory.Gains(typ, size), KWeight: memory.Gains(typ, size),
			QRStd: memory.Normal(stat, rows*heads, 1, 0.1), KRStd: memory.Normal(stat, rows*kvHeads, 1, 0.1),
			Pos:   memory.Ints(rows, func(i int) int { return i % positions }),
			Cos:   memory.Floats(stat, positions*size/2, func(i int) float64 { return math.Cos(float64(i)) }),
			Sin:   memory.Floats(stat, positions*size/2, func(i int) float64 { return math.Sin(float64(i)) }),
			Parts: memory.Blank(stat, device.QKNormParts(rows, heads)*2*size), DQ: memory.Blank(typ, q), DK: memory.Blank(typ, k),
			DQWeight: memory.Normal(stat, size, 0, 1), DKWeight: memory.Normal(typ, size, 0, 1),
			Rows: rows, Heads: heads, KVHeads: kvHeads, HeadSize: size, Positions: positions, Accumulate: true,
		}
		if err := o.Check(); err != nil {
			t.Fatal(err)
		}
		if err := verify(memory, rng, o, schedules...); err != nil {
			t.Errorf("%s: %v", device.Format(o), err)
		}
	}
}

// The shapes include those of real models, rotary sizes that rule out vector accesses, and a single unrotated pair.
func TestPartialRotaryMatchesReference(t *testing.T) {
	const rows, heads, positions = 3, 2, 5
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, c := range [][2]int{{256, 64}, {64, 16}, {16, 6}, {6, 4}} {
			size, rotary := c[0], c[1]
			q, k := rows*heads*size, rows*size
			table := func(f func(float64) float64) device.Tensor {
				return m.Floats(device.F32, positions*rotary/2, func(i int) float64 { return f(float64(i)) })
			}
			f := &device.QKNormRoPE{
				Q: m.Normal(typ, q, 0, 1), K: m.Normal(typ, k, 0, 1),
				QWeight: m.Normal(typ, size, 0, 0.3), KWeight: m.Normal(typ, size, 0, 0.3),
				Pos: m.Ints(rows, func(i int) int { return 2 * i }), Cos: table(math.Cos), Sin: table(math.Sin),
				QOut: m.Blank(typ, q), KOut: m.Blank(typ, k), QRStd: m.Blank(device.F32, rows*heads), KRStd: m.Blank(device.F32, rows),
				Rows: rows, Heads: heads, KVHeads: 1, HeadSize: size, Positions: positions, Eps: 1e-6, RotarySize: rotary, UnitOffset: true,
			}
			plain := &device.QKNormRoPEBackward{
				DQOut: m.Normal(typ, q, 0, 1), DKOut: m.Normal(typ, k, 0, 1),
				Pos: f.Pos, Cos: f.Cos, Sin: f.Sin, DQ: m.Blank(typ, q), DK: m.Blank(typ, k),
				Rows: rows, Heads: heads, KVHeads: 1, HeadSize: size, Positions: positions, RotarySize: rotary,
			}
			b := *plain
			b.Q = f.Q
			b.K = f.K
			b.QWeight = f.QWeight
			b.KWeight = f.KWeight
			b.QRStd = f.QRStd
			b.KRStd = f.KRStd
			b.UnitOffset = true
			b.DQWeight, b.DKWeight = m.Blank(typ, size), m.Blank(device.F32, size)
			b.Parts = m.Blank(device.F32, device.QKNormParts(rows, heads)*2*size)
			for _, op := range []device.Op{f, plain, &b} {
				if err := verify(m, rng, op, schedules[2]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
				op.Reference() // the backward pass needs QRStd and KRStd
			}
		}
	}
}
