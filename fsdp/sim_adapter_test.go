//go:build sim && cgo && linux

package fsdp

import (
	"math/rand/v2"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
)

func adapterOnEightGPUs(i int) Options {
	c := forGPUs([]string{"qwen2", "qwen3"}[i/5], i%2 == 0)
	return Options{
		Model: c, Seqs: 1, SeqLen: 16, Mesh: Mesh{2, 4}, Strategy: Strategies()[i], Prefetch: 1, Overlap: i != 4, MicroBatches: 1,
		Recompute: recomputations[i%3], Adapter: everyFeature(c, i%2 == i/3),
	}
}

func TestAdapterGradientsOnEightSimulatedGPUsMatchOneCPU(t *testing.T) {
	for i, s := range Strategies() {
		t.Run(string(s), func(t *testing.T) {
			o := adapterOnEightGPUs(i)
			onGPUs(t, 8, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				checkAdapterStep(t, rand.New(rand.NewPCG(uint64(i), 3)), o, g.setup(t, o.Mesh), 1)
			})
		})
	}
}

// The steps also use exactly the planned collectives and memory.
func TestAdapterTrainingOnEightSimulatedGPUsMatchesCPU(t *testing.T) {
	const steps, sequences = 3, 8
	for i, typ := range map[int]device.DType{1: device.F32, 3: device.BF16} {
		t.Run(typ.String(), func(t *testing.T) {
			o := adapterOnEightGPUs(i)
			o.Type, o.ReduceType = typ, typ
			onGPUs(t, 8, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				checkMatchesCPU(t, o, steps, sequences, g.trained(t, o, steps, sequences))
			})
		})
	}
}
