package optest

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

// InvalidWindows returns forward and backward passes of bidirectional attention whose Start and End are no partition.
// Each has one wrong element.
func InvalidWindows(m Memory, typ device.DType, headSize int) (ops []device.Op) {
	for _, c := range []struct{ row, start, end int32 }{
		{0, -1, 3}, {0, 1, 3}, {1, 1, 3}, {2, 0, 4}, {3, 2, 4}, {3, 3, 3}, {3, 3, 5}, {4, 4, 6}, {4, 4, math.MinInt32},
	} {
		f := m.Windowed(typ, []int{3, 1, 1}, 1, headSize)
		f.Reference()
		f.Start.I32()[c.row], f.End.I32()[c.row] = c.start, c.end
		ops = append(ops, m.Clone(f), m.BackwardAfter(f))
	}
	return ops
}
