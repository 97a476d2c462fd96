package score

import (
	"math"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/record"
)

// PairedChange compares two outcomes on the same examples. The Agresti-Min
// interval is Wald's after adding half an example to each cell of the 2×2 table,
// so it keeps a width when few examples change.
func PairedChange(before, after []bool) *record.TaskChange {
	c := &record.TaskChange{}
	for i := range after {
		switch {
		case after[i] && !before[i]:
			c.Improved++
		case before[i] && !after[i]:
			c.Regressed++
		}
	}
	net, n := float64(c.Improved-c.Regressed), float64(len(after)+2)
	half := stats.Z95 * math.Sqrt(float64(c.Improved+c.Regressed+1)-net*net/n) / n
	c.Difference = net / float64(len(after))
	c.Interval = [2]float64{max(net/n-half, -1), min(net/n+half, 1)}
	return c
}
