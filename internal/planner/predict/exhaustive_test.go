package predict

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// vary returns every combination of an element of list with one of values.
func vary[T any](list []fsdp.Options, set func(*fsdp.Options, T), values ...T) (all []fsdp.Options) {
	for _, o := range list {
		for _, v := range values {
			set(&o, v)
			all = append(all, o)
		}
	}
	return all
}

func TestSearchIsCloseToExhaustive(t *testing.T) {
	testtier.Long(t)
	s := shallowSearch(t, 2048, 4)
	s.Base.Model.Layers = 8
	grid := vary([]fsdp.Options{s.Base}, func(o *fsdp.Options, v fsdp.Strategy) { o.Strategy = v }, fsdp.Strategies()...)
	grid = vary(grid, func(o *fsdp.Options, v int) { o.Seqs, o.MicroBatches = v, 4/v }, 1, 2, 4)
	grid = vary(grid, func(o *fsdp.Options, v fsdp.Recompute) { o.Recompute = v }, s.recomputations()...)
	grid = vary(grid, func(o *fsdp.Options, v int) { o.KeepWeights, o.KeepStepWeights = v == 1, v == 2 }, 0, 1, 2)
	grid = vary(grid, func(o *fsdp.Options, v bool) { o.LateReduce = v }, false, true)
	grid = vary(grid, func(o *fsdp.Options, v int) { o.Prefetch = v }, 1, 4)
	grid = vary(grid, func(o *fsdp.Options, v int) { o.HeadRows = v }, 0, 2048)
	var bytes, seconds []float64
	for _, o := range grid {
		p := mustPlan(t, o)
		bytes, seconds = append(bytes, float64(p.Bytes())), append(seconds, Replay(p, s.Hardware, s.RanksPerNode).Step)
	}
	for memory := int64(4 << 30); memory < 16<<30; memory += memory / 10 {
		fastest := math.Inf(1)
		for i := range grid {
			if bytes[i] <= gpuFill*float64(memory) {
				fastest = min(fastest, seconds[i])
			}
		}
		s.Fill = within(memory)
		c := best(t, s)
		t.Logf("%d MiB: %s takes %.3f times the best of %d plans", memory>>20, c.Plan.Strategy, c.Prediction.Step/fastest, len(grid))
		if math.IsInf(fastest, 1) || !c.Fits || c.Prediction.Step > 1.05*fastest {
			t.Errorf("%d MiB: chose %.3f s (fits: %v), but %.3f s is possible", memory>>20, c.Prediction.Step, c.Fits, fastest)
		}
	}
}
