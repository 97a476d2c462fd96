package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/nccl"
	"github.com/gofsdp/gofsdp/train"
)

// benchDevice is the flag for what is measured.
type benchDevice struct {
	Device string `default:"auto" enum:"auto,cpu,cuda,sim" help:"What computes: auto, cpu, cuda or sim, as scaling.device says of a run."`
}

// choose decides on what so many ranks of this machine are measured, as training
// does.
func (f benchDevice) choose(notes io.Writer, ranks int) (backend.Choice, error) {
	found, err := f.find(ranks)
	if err != nil {
		return backend.Choice{}, err
	}
	return f.among(found, notes, ranks)
}

// find looks for the GPUs of this machine, for so many ranks at the most.
func (f benchDevice) find(ranks int) (*backend.GPUs, error) {
	local := 0
	if ranks > 1 {
		local = -1 // this process starts ranks, and is none
	}
	found, err := backend.Find(f.Device, backend.Slot{Ranks: ranks, Ordinal: local})
	return found, byFlag(err)
}

// among chooses of what the machine has been found to have.
func (f benchDevice) among(g *backend.GPUs, notes io.Writer, ranks int) (backend.Choice, error) {
	on, err := g.Choose(config.Scaling{Workers: ranks, Nodes: 1, Device: f.Device}, notes)
	if err != nil && g != nil && g.Report.State == cuda.Ready && len(g.Report.Devices) < ranks {
		err = fmt.Errorf("%s need %s, and this machine has %d: take fewer ranks, or let them compute on the CPU by --device cpu",
			train.Number(ranks, "rank"), train.Number(ranks, "GPU"), len(g.Report.Devices))
	}
	return on, byFlag(err)
}

// checkCPUFlags rejects flags that say how a CPU computes, where none does. threads is
// what is usual.
func checkCPUFlags(c backend.Choice, threads, usual int, isa string) (err error) {
	if c.GPUs == nil {
		return nil
	}
	if threads != usual {
		err = fmt.Errorf("--threads: %d is for CPUs, and GPUs compute; leave it out, or take --device cpu", threads)
	}
	if isa != backend.Auto {
		err = errors.Join(err, fmt.Errorf("--isa: %s is for CPUs, and GPUs compute; leave it out, or take --device cpu", isa))
	}
	return err
}

// benchOpener returns the function by which package bench opens a single device.
func benchOpener(on backend.Choice, isa string) bench.Open {
	return func(threads int) (device.Device, error) {
		dev, err := on.Open(config.Scaling{Threads: threads, ISA: isa})
		if err != nil {
			return nil, err
		}
		return measurable(on, dev)
	}
}

// measurable adds to a GPU the measurements of its peak rates.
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

// benchEnvironment is what the process of a rank that measures begins with.
func benchEnvironment(rank launcher.Start, _ []string) ([]string, error) {
	var task benchTask
	if err := json.Unmarshal(rank.Config, &task); err != nil || task.Device == backend.CPU {
		return nil, err
	}
	vars, _ := nccl.Settings{}.RankEnvironment("", rank.Rank, os.Environ())
	return vars, nil
}
