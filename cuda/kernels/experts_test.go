package kernels

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// Each form runs with several tiles in each dimension, with 16-byte and with scalar accesses, and with
// experts whose rows end at a tile's boundary, just beyond it, or are none. The race detector is on.
func TestGroupedMatMulAtTileBoundaries(t *testing.T) {
	testtier.Medium(t)
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		tile := map[device.DType]int{device.F32: groupedTileF32, device.BF16: groupedTile}[typ]
		for form := range 5 {
			for i, shape := range []struct {
				rows []int
				n, k int
			}{
				{[]int{0, tile + 1, 0, tile - 1, tile, 3}, 8, 8},
				{[]int{3, tile}, tile + 8, 72},
				{[]int{40}, 40, tile},
				{[]int{1, 0, 5}, 2, tile + 3},
				{[]int{tile, 0}, tile + 1, 2},
				{[]int{64, 9}, 33, 1},
				{[]int{2}, 32, 64},
				{[]int{4}, 21, 21},
			} {
				flags := device.GroupedMatMul{TransA: form == 0, TransB: form%2 == 1, Accumulate: i%2 == 1}
				op := m.GroupedMatMul(flags, typ, shape.rows, shape.n, shape.k, form > 2)
				if err := verify(m, rng, op, schedules[2]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

// The shapes end within a thread's second chunk of B, with 16-byte and with scalar accesses.
func TestGroupedMatMulWithBothScaleTypes(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, scales := range []device.DType{device.F32, device.BF16} {
		for _, transB := range []bool{false, true} {
			for _, shape := range [][2]int{{72, 24}, {67, 19}} {
				op := m.GroupedMatMul(device.GroupedMatMul{TransB: transB}, device.BF16, []int{2}, shape[0], shape[1], true)
				op.Absmax = m.Normal(scales, int(op.Absmax.Len), 1, 0.3)
				if err := verify(m, rng, op, schedules[2]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

func TestRouteAcrossWarpsAndTies(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, c := range []struct {
		rows, experts, count int
		logit                func(i int) float64
	}{
		{900, 4, 3, func(int) float64 { return float64(rng.IntN(3) - 1) }},        // several iterations in each warp of the sort
		{70, 3, 1, func(i int) float64 { return float64(i % 3) }},                 // all rows on one expert
		{2, 70, 40, func(int) float64 { return float64(rng.IntN(200)-100) / 64 }}, // more choices than lanes
		{9, 6, 3, func(int) float64 { return math.Copysign(0, rng.NormFloat64()) }},
		{2, 5, 2, func(i int) float64 { return float64(i) * 1e-20 }},
		{3, 4, 2, func(i int) float64 { return float64(i%4) - 200 }}, // without the shift, every exponential would be 0
	} {
		for _, normalize := range []bool{false, true} {
			f := m.Route(m.Floats(device.F32, c.rows*c.experts, c.logit), c.experts, c.count, normalize)
			if normalize {
				f.Counted, f.Load = m.Ints(c.rows, func(i int) int { return i%3 - 1 }), m.Blank(device.I32, c.experts)
			}
			routed := m.Clone(f).(*device.Route)
			routed.Reference()
			b := &device.RouteBackward{
				Logits: f.Logits, Chosen: routed.Chosen, Slot: routed.Slot, DWeights: m.Normal(device.F32, c.rows*c.count, 0, 1),
				DLogits: m.Blank(device.F32, c.rows*c.experts), Rows: c.rows, Experts: c.experts, Count: c.count, Normalize: normalize,
			}
			narrow := *b
			narrow.DLogits = m.Blank(device.BF16, c.rows*c.experts)
			for _, op := range []device.Op{f, b, &narrow} {
				if err := verify(m, rng, op, schedules[2]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

// There are enough elements to show a wrong rounding at any one position of a vector.
func TestExpertRowKernelsRoundToNearest(t *testing.T) {
	const rows = rowsPerBlock + 1
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, dim := range []int{264, 67} {
		random := func(n int) device.Tensor { return m.Normal(device.BF16, n*rows*dim, 1, 0.5) }
		weights := m.Normal(device.F32, rows, 1, 0.2)
		for _, op := range []device.Op{
			&device.CombineRows{
				Src: random(3), Slot: m.Ints(3*rows, func(i int) int { return 7 * i % (3 * rows) }),
				Dst: random(1), Rows: rows, Count: 3, Dim: dim, Accumulate: true,
			},
			&device.ExpertSwiGLU{GateUp: random(2), Weights: weights, Out: random(1), Rows: rows, Dim: dim, Sigmoid: dim > 100},
			&device.ExpertSwiGLUBackward{
				GateUp: random(2), Weights: weights, DOut: random(1), DGateUp: random(2),
				DWeights: m.Blank(device.F32, rows), Rows: rows, Dim: dim, Sigmoid: dim > 100,
			},
		} {
			if err := verify(m, rng, op, schedules[0]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

func TestExpertKernelsTrapOnBadIndices(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	ints := func(xs ...int) device.Tensor { return m.Ints(len(xs), func(i int) int { return xs[i] }) }
	for _, typ := range []device.DType{device.F32, device.BF16} {
		var ops []device.Op
		for form := range 5 {
			for _, offsets := range [][]int{{1, 2, 3, 4}, {0, 2, 3, 3}, {0, 3, 2, 4}, {0, 2, 5, 4}, {0, -1, 3, 4}} {
				for _, side := range []int{8, 64} {
					o := m.GroupedMatMul(device.GroupedMatMul{TransA: form == 0, TransB: form%2 == 1},
						typ, []int{2, 1, 1}, side, side, form > 2)
					o.Offsets = ints(offsets...)
					ops = append(ops, o)
				}
			}
		}
		for _, wrong := range []int{-1, 2} {
			for _, dim := range []int{3, 8} {
				for at := range 3 { // the loop is unrolled by two
					slot := m.Ints(3, func(i int) int { return i })
					slot.I32()[at] = int32(wrong + wrong/2)
					ops = append(ops, &device.CombineRows{
						Src: m.Normal(typ, 3*dim, 0, 1), Slot: slot, Dst: m.Blank(typ, dim), Rows: 1, Count: 3, Dim: dim,
					})
				}
			}
			for _, indices := range [][2]device.Tensor{
				{ints(wrong, 0), ints(0, 1)}, {ints(0, wrong), ints(0, 1)}, {ints(0, 1), ints(0, wrong)},
			} {
				ops = append(ops, &device.RouteBackward{
					Logits: m.Normal(device.F32, 2, 0, 1), Chosen: indices[0], Slot: indices[1], DWeights: m.Normal(device.F32, 2, 0, 1),
					DLogits: m.Blank(typ, 2), Rows: 1, Experts: 2, Count: 2,
				})
			}
		}
		for _, op := range ops {
			if err := verifyTraps(op); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

func TestGroupedMatMulWithLargeIndices(t *testing.T) {
	testtier.Long(t)
	optest.CheckLargeExpertIndices(t, func(op device.Op) error { return run(op, schedules[0], 0) })
}
