//go:build sim && cgo && linux

package fsdp

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestSharedPrefixesMatchTransformersOnSimulatedGPUs(t *testing.T) {
	for i, s := range Strategies() {
		o := Options{Mesh: Mesh{2, 2}, Strategy: s, Recompute: recomputations[i%3], Prefetch: 1, Overlap: i%2 == 0, HeadRows: 24 * (i / 3)}
		t.Run(fmt.Sprint(s, " ", o.Recompute), func(t *testing.T) {
			if i%2 == 1 || o.Recompute == RecomputeNone {
				testtier.Full(t) // the others recompute in both ways, and TestImagesMatchTransformersOnSimulatedGPUs not at all
			}
			onGPUs(t, 4, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				checkSharedPrefixes(t, "qwen3", o, g.setup(t, o.Mesh))
			})
		})
	}
}

// Each row-count bucket is captured in its own CUDA graph once, and replayed from then on.
func TestVaryingTargetCountReusesCUDAGraphs(t *testing.T) {
	onGPUs(t, 1, randomSimConfig(1, 0), cuda.Options{Graphs: true}, func(g *gpus) {
		o := toTrain(Options{Model: forGPUs("qwen2", true), Seqs: 1, SeqLen: 24, HeadRows: 12})
		o.Model.Layers = 1
		world(t, o, g.setup(t, o.Mesh), func(e *Engine) error {
			if err := fresh(e, 5); err != nil {
				return err
			}
			var first [3]float64
			for round := range 4 {
				captures := g.machine.Calls(0)["cuStreamBeginCapture"]
				for i, targets := range []int{3, 24, 14} {
					if err := e.MicroBatch(withTargets(o, targets), 1, true); err != nil {
						return err
					}
					a, err := e.Agree(0, false)
					if err != nil {
						return err
					}
					if round == 0 {
						first[i] = a.SquaredNorm
					} else if a.SquaredNorm != first[i] {
						t.Errorf("round %d, %d targets: the squared norm is %v, at first %v", round, targets, a.SquaredNorm, first[i])
					}
				}
				if n := g.machine.Calls(0)["cuStreamBeginCapture"] - captures; round == 1 && n == 0 || round == 3 && n > 0 {
					t.Errorf("round %d captured %d graphs", round, n)
				}
			}
			return nil
		})
	})
}
