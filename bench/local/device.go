// Package local runs the benchmarks of packages bench and scenario on this
// machine. [Select] chooses the device, and a [Machine] starts rank processes and collects the results.
package local

import (
	"fmt"
	"io"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// Machine is the local hardware that a benchmark runs on.
type Machine struct {
	backend.Choice
	Threads int       // per rank; 0 on GPUs
	ISA     string    // a value of scaling.isa
	Log     io.Writer // receives progress and warnings
}

// Select chooses the device for this many local ranks, as training does. It uses
// the Device, Workers, Threads and ISA of s.
func Select(s config.Scaling, log io.Writer) (*Machine, error) {
	gpus, err := findGPUs(s.Device, s.Workers)
	if err != nil {
		return nil, err
	}
	choice, err := choose(gpus, s.Device, s.Workers, log)
	if err != nil {
		return nil, err
	}
	if choice.GPUs != nil {
		s.Threads = 0
	}
	return &Machine{Choice: choice, Threads: s.Threads, ISA: s.ISA, Log: log}, nil
}

func findGPUs(kind string, ranks int) (*backend.GPUs, error) {
	slot := backend.Slot{Ranks: ranks}
	if ranks > 1 {
		slot.Ordinal = -1 // this process only launches the ranks
	}
	return backend.Find(kind, slot)
}

func choose(g *backend.GPUs, kind string, ranks int, log io.Writer) (backend.Choice, error) {
	choice, err := g.Choose(config.Scaling{Workers: ranks, Nodes: 1, Device: kind}, log)
	if err != nil && g != nil && g.Report.State == cuda.Ready && len(g.Report.Devices) < ranks {
		err = fmt.Errorf("%s need %s, and this machine has %d: use fewer ranks or --device cpu",
			text.Count(ranks, "rank"), text.Count(ranks, "GPU"), len(g.Report.Devices))
	}
	return choice, exit.User(err)
}

// OpenDevice opens the device of a single-rank benchmark. It is a bench.Open.
func (m *Machine) OpenDevice(threads int) (device.Device, error) {
	dev, err := m.Open(config.Scaling{Threads: threads, ISA: m.ISA})
	if err != nil {
		return nil, err
	}
	return measurable(m.Choice, dev)
}

// info describes each rank's device.
func (m *Machine) info() (device.Info, error) {
	return m.Info(config.Scaling{Threads: m.Threads, ISA: m.ISA})
}

// measurable wraps a GPU so that package bench can measure its peak rates.
func measurable(on backend.Choice, dev device.Device) (device.Device, error) {
	sizes := bench.WholeGPU
	switch on.Kind {
	case backend.CPU:
		return dev, nil
	case backend.Sim:
		sizes = bench.GPUSizes{Edge: 64, Copy: 64 << 10}
	}
	gpu, err := bench.OnGPU(dev, sizes)
	if err != nil {
		return nil, err
	}
	return gpu, nil
}
