package kernels

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// The widths cover every remainder of the unrolled loops, with scalar and with 16-byte accesses.
func TestRowOperationsAtEveryWidth(t *testing.T) {
	const rows = rowsPerBlock + 1
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, n := range []int{1, 33, 70, 101, 128, 150, 165, 301, 1301} {
			for _, dim := range []int{n | 1, n * int(16/typ.Size())} {
				src, dst := m.Normal(typ, 5*dim, 0, 1), m.Blank(typ, rows*dim)
				for _, op := range []device.Op{
					&device.GatherRows{
						Src: src, Index: m.Ints(rows, func(i int) int { return 3 * i % 5 }),
						Dst: dst, Rows: rows, Dim: dim, SrcRows: 5,
					},
					&device.ScatterRows{
						Src: src, Slot: m.Ints(rows, func(i int) int { return 3 * i % 10 }),
						Dst: dst, Rows: 5, Dim: dim, DstRows: rows,
					},
					&device.ScaleRows{
						X:       m.Normal(typ, rows*dim, 0, 1),
						Weights: m.Normal(device.F32, rows, 0, 1), Out: dst, Rows: rows,
						Dim: dim,
					},
					&device.Dropout{ // row i hashes to 0 in column i, which a threshold of 0 must keep
						X:    m.Normal(typ, rows*dim, 0, 1),
						Keys: m.Ints(rows, func(i int) int { return int(int32(-uint32(i)*0x9e3779b9 ^ 77)) }),
						Out:  m.Normal(typ, rows*dim, 0, 1), Rows: rows, Dim: dim, Seed: 77,
						Threshold: uint32(n%3) << 30, Scale: 1.3, Accumulate: n%2 == 0,
					},
				} {
					if err := verify(m, rng, op, schedules[0]); err != nil {
						t.Errorf("%s: %v", device.Format(op), err)
					}
				}
			}
		}
	}
}
