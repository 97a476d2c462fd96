// Package backend chooses and opens a rank's device and its communicators: the CPU
// with shared memory and TCP, or a GPU with NCCL. It must not know the command line
// or the phases of a run.
package backend

import (
	"errors"
	"fmt"
	"io"
	"runtime"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// Values of scaling.device. Auto is also a value of scaling.isa.
const (
	Auto = "auto"
	CPU  = "cpu"
	CUDA = "cuda"
	Sim  = "sim"
)

// MaxHostRanks is the largest number of ranks on one machine.
const MaxHostRanks = 64

const maxThreads = 1024

// Choice is the kind of device that a run uses on this machine.
type Choice struct {
	Kind string // CPU, CUDA or Sim
	GPUs *GPUs  // nil for the CPU

	variables Variables // of ranks on other machines
}

// Choose picks the device of a single process, and writes warnings to notes.
func Choose(s config.Scaling, notes io.Writer) (Choice, error) {
	found, err := Find(s.Device, Slot{Ranks: 1})
	if err != nil {
		return Choice{}, err
	}
	return found.Choose(s, notes)
}

// Choose returns what Negotiate would decide if all ranks ran on this machine. g may
// be nil.
func (g *GPUs) Choose(s config.Scaling, notes io.Writer) (Choice, error) {
	all := make([]Machine, s.Workers)
	for i := range all {
		all[i] = Machine{Host: ThisHost, GPU: g.Describe(i, s.Workers, s.Workers > 1)}
	}
	kind, warnings, err := negotiateDevice(s, all)
	if err != nil {
		return Choice{}, err
	}
	for _, w := range warnings {
		fmt.Fprintln(notes, w)
	}
	return g.For(kind), nil
}

// For returns the choice of a negotiated kind of device. g may be nil.
func (g *GPUs) For(kind string) Choice {
	if kind == CPU {
		g = nil
	}
	return Choice{Kind: kind, GPUs: g}
}

// Open opens the device of a single process.
func (c Choice) Open(s config.Scaling) (device.Device, error) {
	if c.GPUs == nil {
		return OpenCPU(nil, s)
	}
	return c.GPUs.Device(s, 0)
}

// Info describes each rank's device, without opening a GPU.
func (c Choice) Info(s config.Scaling) (device.Info, error) {
	if c.GPUs != nil {
		return c.GPUs.Report.Devices[0].Info(), nil
	}
	dev, err := OpenCPU(nil, s)
	if err != nil {
		return device.Info{}, err
	}
	return dev.Info(), dev.Close()
}

// CheckHost rejects settings that a machine with this many ranks cannot run.
func CheckHost(s config.Scaling, ranks int) error {
	var errs []error
	if ranks > MaxHostRanks {
		errs = append(errs, fmt.Errorf("scaling.num_workers: %d ranks exceed the limit of %d per machine; raise scaling.nodes and run on a cluster with gofsdp submit", ranks, MaxHostRanks))
	}
	if s.Transport == "shared" && !SharesMemory(s.Transport) {
		errs = append(errs, errors.New("scaling.transport: shared memory needs Linux; use tcp or auto"))
	}
	return errors.Join(errs...)
}

// threadsPerRank divides the cores among the ranks of a machine, unless
// scaling.threads is set. 0 means all cores.
func threadsPerRank(s config.Scaling, ranks int) int {
	if s.Threads == 0 && ranks > 1 {
		return max(runtime.GOMAXPROCS(0)/ranks, 1)
	}
	return s.Threads
}

// OpenCPU opens the CPU device. Its shared buffers are in window, which may be nil.
func OpenCPU(window *device.Window, s config.Scaling) (device.Device, error) {
	if s.Threads < 0 || s.Threads > maxThreads {
		return nil, exit.User(fmt.Errorf("threads: %d is not between 0 (all cores) and %d", s.Threads, maxThreads))
	}
	o := cpu.Options{Threads: s.Threads, Window: window}
	if s.ISA != Auto {
		o.ISA = s.ISA
		if err := CheckISA(s.ISA, cpu.Detect()); err != nil {
			return nil, exit.User(err)
		}
	}
	dev, err := cpu.New(o)
	return dev, exit.User(err)
}
