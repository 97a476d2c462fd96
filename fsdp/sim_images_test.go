//go:build sim && cgo && linux

package fsdp

import (
	"errors"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/golden"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

func TestImagesMatchTransformersOnSimulatedGPUs(t *testing.T) {
	for i, c := range []struct {
		name string
		o    Options
	}{
		{"qwen3.5", Options{Mesh: Mesh{1, 2}, Strategy: FullShard, Prefetch: 1, Overlap: true, GPU: true}},
		{"qwen2-vl", Options{Mesh: Mesh{1, 2}, Strategy: Pipeline, Seqs: 2, Overlap: true, GPU: true}},
	} {
		t.Run(c.name, func(t *testing.T) {
			onGPUs(t, 2, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				checkImageStep(t, c.name, c.o, g.setup(t, c.o.Mesh))
			})
		})
	}
}

func TestTowerGradientsMatchTransformersOnSimulatedGPUs(t *testing.T) {
	for i, strategy := range []Strategy{Pipeline, FullShard} {
		t.Run(towerCases[i], func(t *testing.T) {
			o := Options{Mesh: Mesh{1, 2}, Strategy: strategy, Seqs: 4, Overlap: true, SkipPadding: true, GPU: true}
			o.Images.KeepBytes = int64(i) * ampleBytes
			onGPUs(t, 2, randomSimConfig(1, i), cuda.Options{Graphs: true}, func(g *gpus) {
				checkTowerGradients(t, towerCases[i], o, g.setup(t, o.Mesh))
			})
		})
	}
}

func TestImageRepliesMatchTransformersOnSimulatedGPU(t *testing.T) {
	onGPUs(t, 1, randomSimConfig(1, 0), cuda.Options{Graphs: true}, func(g *gpus) {
		o := Options{Decoding: Decoding{Seqs: 8, Prefill: 4, Transient: true}, FrozenWeights: true, GPU: true}
		checkImageReplies(t, "qwen3-vl", o, g.setup(t, o.Mesh))
	})
}

// Without arithmetic, this finds what only size causes: launch limits, operands out of bounds, a full GPU.
func TestRealSizeImagesOnSimulatedGPUs(t *testing.T) {
	qwen35 := model.Vision{
		Layers: 27, Hidden: 1152, Heads: 16, MLP: 4304, Channels: 3, PatchSize: 16, TemporalPatchSize: 2, MergeSize: 2, PositionGrid: 48,
		RopeTheta: 10000, RopeSections: [3]int{11, 11, 10},
	}
	qwen25, err := model.Source{Name: "qwen2.5-vl-7b"}.Vision()
	if err != nil {
		t.Fatal(err)
	}
	t.Run("frozen", func(t *testing.T) {
		testtier.Full(t) // the others run the encoder's forward pass too
		checkRealSizeImages(t, "qwen3.5-9b", Images{Vision: qwen35}, true)
	})
	t.Run("LoRA", func(t *testing.T) { checkRealSizeImages(t, "qwen2.5-vl-7b", Images{Vision: qwen25, Train: true}, true) })
	t.Run("all weights", func(t *testing.T) {
		checkRealSizeImages(t, "qwen3.5-0.8b", Images{Vision: qwen35, Train: true, KeepBytes: 9 << 30}, false)
	})
}

func checkRealSizeImages(t *testing.T, shape string, images Images, adapted bool) {
	cfg, _ := model.Builtin(shape)
	images.MaxTokens = 1024
	o := toTrain(Options{
		Model: cfg, Type: device.BF16, GPU: true, Seqs: 1, SeqLen: 2048, Recompute: RecomputeBlock, SharePrefixes: true, MicroBatches: 1,
		Mesh: Mesh{1, 2}, Strategy: FullShard, Decoding: Decoding{Seqs: 1, CacheLen: 2048, Prefill: 512}, Images: images,
	})
	if adapted {
		o.Adapter = adapt(cfg, func(string) int { return 16 })
	}
	if adapted && images.Train {
		o.Adapter.Modules = append(o.Adapter.Modules, towerModules(o, 16)...)
	}
	ids := []int32{1}
	for row := range 32*32 + 21*17 {
		ids = append(ids, int32(cfg.Vocab+row))
	}
	ids = append(ids, 2)
	var f forest
	f.add([]golden.Example{
		{IDs: ids, Targets: append(slices.Repeat([]int32{-1}, len(ids)-1), 3), Losses: make([]float32, len(ids))},
	}, o.SeqLen, false)
	onGPUs(t, 2, sim.Config{NoArithmetic: true}, cuda.Options{Graphs: true}, func(g *gpus) {
		world(t, o, g.setup(t, o.Mesh), func(e *Engine) error {
			source := &goldenImages{first: int32(cfg.Vocab), grids: [][2]int{{32, 32}, {21, 17}}}
			e.SetImages(source)
			if err := errors.Join(e.Refresh(), e.MicroBatch(f.Batch, 1, true)); err != nil {
				return err
			}
			_, err := e.Extend([][]int32{ids})
			if n := source.decoded.Load(); n != 4 {
				t.Errorf("two images were encoded %d times in training and generation", n)
			}
			return err
		})
	})
}
