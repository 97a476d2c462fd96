package device_test

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestDropoutMasksHaveTheirRateAndAreUncorrelated(t *testing.T) {
	const rows, dim, rate = 200, 500, 0.25
	m := optest.NewMemory(t, optest.Rand(t))
	keys := m.Ints(rows, func(i int) int { return int(int32(device.Random(1, 2, uint64(i)))) })
	ones := m.Floats(device.F32, rows*dim, func(int) float64 { return 1 })
	mask := func(seed uint32) []float32 {
		op := &device.Dropout{
			X: ones, Keys: keys, Out: m.Blank(device.F32, rows*dim), Rows: rows, Dim: dim,
			Seed: seed, Threshold: rate * (1 << 32), Scale: 1,
		}
		mustRun(t, op)
		return op.Out.F32()
	}
	first := mask(0)
	for name, c := range map[string]struct {
		other []float32
		want  float64
	}{
		"itself":          {first, rate},
		"the next column": {first[1:], rate * rate},
		"the next row":    {first[dim:], rate * rate},
		"the next seed":   {mask(1), rate * rate},
	} {
		both := 0.0
		for i, x := range c.other {
			both += float64((1-x)*(1-first[i])) / float64(len(c.other))
		}
		if math.Abs(both-c.want) > 0.005 {
			t.Errorf("an element is dropped together with %s at a rate of %.4f, want %.4f", name, both, c.want)
		}
	}
}
