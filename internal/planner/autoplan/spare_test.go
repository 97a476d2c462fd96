package autoplan

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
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
