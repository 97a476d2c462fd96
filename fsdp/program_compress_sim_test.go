//go:build sim && cgo && linux

package fsdp

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

// trainedReplicas checks that the replicas of the master and compute weights have the same bits.
func TestCompressedTrainingOnSimulatedGPUsMatchesCPU(t *testing.T) {
	const steps = 3
	for i, weights := range []string{"int8", "int4"} {
		t.Run(weights, func(t *testing.T) {
			o := toTrain(Options{
				Model: forGPUs("qwen2", true), Type: device.BF16, Seqs: 1, SeqLen: 16, MicroBatches: 1, Mesh: Mesh{2, 2},
				Strategy: ShardGradOp, Prefetch: 1, Overlap: true, Compress: Compression{Weights: weights, Gradients: "int8"},
			})
			o.Model.Layers = 1
			want, _ := trainedReplicas(t, o, steps, false, nil)
			onGPUs(t, 4, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				got, _ := trainedReplicas(t, o, steps, false, g.setup(t, o.Mesh))
				for step := range steps {
					loss, norm := off(got.losses[step], want.losses[step]), off(got.norms[step], want.norms[step])
					t.Logf("step %d: the loss differs from the CPU's by %.2g, and the gradient norm by %.2g", step, loss, norm)
					if !(loss <= 5e-3 && norm <= 2e-2) {
						t.Errorf("step %d has loss %v and norm %v, want %v and %v", step,
							got.losses[step], got.norms[step], want.losses[step], want.norms[step])
					}
				}
			})
		})
	}
}
