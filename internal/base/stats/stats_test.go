package stats

import (
	"math"
	"testing"
)

func TestT95CoversNinetyFivePercent(t *testing.T) {
	const slices = 1000
	for df := 1.0; df <= 40; df++ {
		width := T95(df) / slices
		scale := math.Gamma((df+1)/2) / math.Gamma(df/2) / math.Sqrt(df*math.Pi)
		covered := 0.0
		for i := range slices {
			x := (float64(i) + 0.5) * width
			covered += 2 * width * scale * math.Pow(1+x*x/df, -(df+1)/2)
		}
		if math.Abs(covered-0.95) > 0.003 {
			t.Errorf("%g degrees of freedom: ±%g covers %.4f", df, T95(df), covered)
		}
	}
}
