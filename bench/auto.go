package bench

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

// fastestStrategy resolves strategy: auto for ranks on one machine. The other options
// define the benchmark's work, so they stay as they are.
func fastestStrategy(o fsdp.Options, info device.Info) (fsdp.Strategy, error) {
	ranks := o.Mesh.Size()
	search := predict.Search{Base: o, Free: predict.Strategy, Hardware: hardware.ForCPU(), RanksPerNode: ranks}
	memory := info.Memory / int64(ranks)
	if onGPU(info) {
		search.Hardware, memory = hardware.ForDevice(info.Name, info.ISA, info.Memory), info.Memory
	}
	if memory > 0 {
		search.Fill = func(p *fsdp.Plan) float64 { return float64(p.Bytes()) / float64(memory) }
	}
	best, err := search.Best()
	if err != nil {
		return "", err
	}
	return best.Plan.Strategy, nil
}
