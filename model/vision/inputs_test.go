package vision

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// Frequencies in bf16 would put the angles of a large image's last patches off by up to 0.1.
func TestRoPEKeepsFP32InBF16(t *testing.T) {
	const positions, quarter = 256, 18
	tower := Tower{Hidden: 1152, Heads: 16, MergeSize: 2, RopeTheta: 10000, Type: device.BF16}
	var in Inputs
	for _, field := range tower.Fields(&in, 1) {
		if (field.Tensor == &in.Cos || field.Tensor == &in.Sin) && field.Type != device.F32 {
			t.Errorf("the %s are stored as %v", field.Name, field.Type)
		}
	}
	cos, sin := tower.axisTables(positions)
	for i := range positions * quarter {
		s, c := math.Sincos(float64(i/quarter) * math.Pow(10000, -float64(i%quarter)/quarter))
		if distance := math.Hypot(float64(cos[i])-c, float64(sin[i])-s); distance > 1e-4 {
			t.Fatalf("pair %d at position %d is off by %g", i%quarter, i/quarter, distance)
		}
	}
}
