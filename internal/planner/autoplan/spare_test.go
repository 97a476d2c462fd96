package autoplan

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/model"
)

func TestSpareBytes(t *testing.T) {
	gpu := Memory{GPU: 10000, GPUOverhead: 1000}
	for name, c := range map[string]struct {
		device     string
		memory     Memory
		plan, want int64
	}{
		"half a GPU":            {hardware.CUDA, gpu, 4000, 3500},
		"most of a GPU":         {hardware.CUDA, gpu, 8000, 100},
		"no headroom":           {hardware.CUDA, gpu, 8900, 0},
		"after a fallback":      {hardware.CUDA, Memory{GPU: 10000, Withheld: 1}, 1000, 0},
		"a GPU of unknown size": {hardware.CUDA, Memory{}, 1000, 0},
		"a CPU":                 {hardware.CPU, Memory{Host: 10000}, 2000, 3000 - 512}, // a checkpoint copies the moments
	} {
		plan := fsdp.Plan{Buffers: []fsdp.Buffer{{Kind: fsdp.Moments, Bytes: 512, Lasts: true}}}
		plan.Arenas[device.Local].Bytes = c.plan
		p := Problem{Hardware: hardware.Profile{Device: c.device}, Memory: c.memory}
		if got := p.SpareBytes(&plan); got > c.want || got < c.want-1 {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestEncoderActivationsAreKeptOnlyInSpareMemory(t *testing.T) {
	p, _ := newProblem(t, testYAML, strategyKey+"=full_shard", "train.micro_batch=1")
	p.Hardware, p.Memory = hardware.ForGPU("NVIDIA L4"), Memory{GPU: 20 << 30}
	p.Model, _ = model.Builtin("qwen3.5-4b")
	p.Model.Layers, p.Model.Vocab = 4, 1024
	p.Images = fsdp.Images{MaxTokens: 64, RowShare: 0.5, Train: true, Vision: model.Vision{
		Layers: 2, Hidden: 1024, Heads: 16, MLP: 4096, Channels: 3, PatchSize: 16, TemporalPatchSize: 2, MergeSize: 2,
		PositionGrid: 48, RopeTheta: 10000, RopeSections: [3]int{11, 11, 10},
	}}
	_, chosen := withoutPages(t, p)
	own := chosen.Plan.Arenas[device.Local].Bytes
	for gpu, keeps := range map[int64]bool{p.Memory.GPU: true, own: false} {
		p.Memory.GPU = gpu
		c, err := p.withKeptImages(chosen)
		if err != nil {
			t.Fatal(err)
		}
		if need := c.Plan.Arenas[device.Local].Bytes; (need > own) != keeps || need > gpu {
			t.Errorf("on a GPU of %d bytes, the plan grew from %d to %d", gpu, own, need)
		}
	}
}
