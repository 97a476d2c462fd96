//go:build sim && cgo && linux

package fsdp

import (
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
)

// Sizes change with every step, and repeat. Only the full size gets CUDA graphs.
func TestSimulatedGPUsSkipPadding(t *testing.T) {
	grouped := forGPUs("qwen3", true)
	grouped.Heads = 4 // attention's backward pass runs in parts
	for name, o := range map[string]Options{
		"bf16":    {Model: grouped, Type: device.BF16, Mesh: Mesh{1, 1}, OffloadActivations: true, Recompute: RecomputeBlock},
		"hybrid":  {Model: hybridForGPUs(), Mesh: Mesh{1, 2}, Strategy: Pipeline, Overlap: true, SharePrefixes: true},
		"experts": {Model: mixtureForGPUs(true), Mesh: Mesh{1, 2}, Strategy: FullShard, RowWeights: true},
	} {
		t.Run(name, func(t *testing.T) {
			const steps = 3
			o = toTrain(o)
			o.Seqs, o.SeqLen = 4, 16
			o.MicroBatches = 1
			o.Eval, o.GPU = true, true
			want := runSkewedSteps(t, o, nil, steps, poisonScratch)
			o.SkipPadding = true
			var got []skewedResult
			onGPUs(t, o.Mesh.Size(), sim.Config{}, cuda.Options{Graphs: true}, func(g *gpus) {
				got = runSkewedSteps(t, o, g.setup(t, o.Mesh), steps, func(*Engine) {})
			})
			if o.Type == device.F32 {
				checkSkewedResults(t, got, want)
				return
			}
			for _, step := range []int{0, 2} { // step 1 has no targets
				if r := relative(slices.Concat(got[step].losses...), slices.Concat(want[step].losses...), 0); !(r < 1e-2) {
					t.Errorf("step %d: the losses are off by %.2g", step, r)
				}
				for name, grad := range want[step].grads {
					if r := relative(got[step].grads[name], grad, 0); !(r < 5e-2) {
						t.Errorf("step %d: the gradient of %s is off by %.2g", step, name, r)
					}
				}
			}
		})
	}
}
