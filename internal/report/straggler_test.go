package report

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

// Each of eight GPUs gets one example in 13 timed steps, and needs the time of 240 rows to read the weights.
func TestStragglerCheckOnUnevenSteps(t *testing.T) {
	const runs = 200
	random := rand.New(rand.NewPCG(1, 2))
	for _, medianRows := range []float64{150, 400} {
		blamed, found := 0, 0
		for range runs {
			stats := make([]record.RankStats, 8)
			for rank := range stats {
				seconds := 0.0
				for range 13 {
					rows := medianRows * min(math.Exp(0.8*random.NormFloat64()), 5)
					stats[rank].ComputeFLOPs += rows
					seconds += max(rows, 240)
				}
				if rank == 0 {
					seconds *= 2
				}
				stats[rank].ComputeSeconds = record.Known(seconds)
			}
			if slowdownAmong(stats[0], stats) > stragglerRatio {
				found++
			}
			for _, s := range stats[1:] {
				if slowdownAmong(s, stats) > stragglerRatio {
					blamed++
				}
			}
		}
		if blamed > 0 || found < runs*9/10 {
			t.Errorf("%v rows: %d runs blame %d healthy ranks, and %d find the one at half speed", medianRows, runs, blamed, found)
		}
	}
}
