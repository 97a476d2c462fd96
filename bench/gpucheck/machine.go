package gpucheck

import (
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/bench"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/nccl"
)

// Machine gives access to the GPUs under test. Only Pythons, Simulated and Environment are optional.
type Machine struct {
	Report cuda.Report
	// Open opens a GPU: a device of package cuda, or a test double.
	Open func(cuda.Options) (device.Device, error)
	// CPU opens the reference device that GPU results are compared with.
	CPU func() (device.Device, error)
	// NCCL loads the NCCL library.
	NCCL func() (*nccl.Library, error)
	// Gofsdp is the path of this program, and Side the arguments that make it run gofsdp's variant of the PyTorch
	// comparison. Tools is the directory that holds witness.test or witness.test.gz, and bench/peers.
	Gofsdp, Tools string
	Side          []string
	// Pythons are the interpreters to try, in order, until one can run PyTorch.
	Pythons []string
	// Log receives the output of child processes.
	Log interface{ Write([]byte) (int, error) }
	// State returns NVML's current readings for the GPU with this UUID, or false if they are unavailable.
	State func(uuid string) (nvml.Device, bool)
	// Simulated makes the gofsdp train child processes use simulated GPUs.
	Simulated bool
	// Environment is added to the environment of child processes.
	Environment []string
}

// memoryReporter is a device that reports its memory use, as package cuda's devices do.
type memoryReporter interface{ Room() (cuda.Room, error) }

// first returns the first usable GPU, on which all single-GPU parts run.
func (m *Machine) first() cuda.Properties {
	for _, p := range m.Report.Devices {
		if p.Problem == "" {
			return p
		}
	}
	return cuda.Properties{}
}

// joinable returns the usable GPUs before the first that is a further MIG instance of one, which NCCL cannot join.
func (m *Machine) joinable() (list []cuda.Properties) {
	for _, p := range m.Report.Devices {
		if p.PCI != "" && slices.ContainsFunc(list, func(other cuda.Properties) bool { return other.PCI == p.PCI }) {
			break
		}
		if p.Problem == "" {
			list = append(list, p)
		}
	}
	return list
}

// state returns NVML's current readings for the first usable GPU.
func (m *Machine) state() (nvml.Device, bool) { return m.State(m.first().UUID) }

// open opens the first usable GPU.
func (m *Machine) open(o cuda.Options) (device.Device, error) {
	o.Ordinal = m.first().Ordinal
	return m.Open(o)
}

// gpu is an open device with a stream to measure on.
type gpu struct{ *bench.GPU }

// onGPU opens the first usable GPU and creates a stream on it. The caller must close the result.
func (c *check) onGPU(o cuda.Options) (*gpu, error) {
	d, err := c.open(o)
	if err != nil {
		return nil, err
	}
	return onStream(d, c.Sizes)
}

// onStream creates a measurement stream on an open device. Closing the result also closes the device.
func onStream(d device.Device, s Sizes) (*gpu, error) {
	g, err := bench.OnGPU(d, bench.GPUSizes{Edge: s.Edge, Copy: s.Copy})
	if err != nil {
		return nil, err
	}
	return &gpu{g}, nil
}

// timeLaunches launches ops n times in a row, and returns the seconds that the GPU took.
func (g *gpu) timeLaunches(n int, ops ...device.Op) (float64, error) {
	took, err := g.Stream.Time(func() {
		for range n {
			for _, op := range ops {
				g.Stream.Launch(op)
			}
		}
	})
	return max(took.Seconds(), 1e-9), err
}

// maxLaunches limits back-to-back launches. Once the device's queue is full, the timing measures launching instead.
const maxLaunches = 500

// roofline holds a GPU's measured peaks: GEMM FLOP/s in f32 and bf16, and copy bandwidth in bytes/s.
type roofline struct{ f32, bf16, copy float64 }

// roofline measures the GPU's peak copy bandwidth and GEMM throughput.
func (g *gpu) roofline(s Sizes) (l roofline, err error) {
	if l.copy, err = g.Copying(s.Reading); err != nil {
		return l, err
	}
	if l.bf16, err = g.Multiplying(device.BF16, s.Reading); err != nil {
		return l, err
	}
	l.f32, err = g.Multiplying(device.F32, s.Reading)
	return l, err
}

// minSeconds returns the roofline lower bound on an operation's time, and whether compute or memory sets it.
func (l roofline) minSeconds(typ device.DType, c device.Cost) (seconds float64, by string) {
	peak := l.f32
	if typ == device.BF16 {
		peak = l.bf16
	}
	compute, memory := float64(c.FLOPs)/peak, float64(c.Bytes)/l.copy
	if compute >= memory {
		return compute, "compute"
	}
	return memory, "memory"
}

// bound is minSeconds of an operation.
func (l roofline) bound(op device.Op) (seconds float64, by string) {
	return l.minSeconds(device.Operands(op)[0].T.Type, op.Cost())
}

// withRoofline opens the first usable GPU, measures its peaks, and calls use.
func (c *check) withRoofline(o cuda.Options, use func(*gpu, roofline) error) error {
	g, err := c.onGPU(o)
	if err != nil {
		return err
	}
	l, err := g.roofline(c.Sizes)
	if err == nil {
		err = use(g, l)
	}
	return errors.Join(err, g.Close())
}

// add appends the table of measured peaks, which the part's other tables give fractions of.
func (l roofline) add(c *check) {
	t := c.table("Measured roofline limits", Column{"limit", Text}, Column{"GEMM", FLOPS}, Column{"bandwidth", Rate})
	t.add(fmt.Sprintf("a copy of %s", text.Bytes(c.Copy)), nil, l.copy)
	t.add(fmt.Sprintf("cuBLAS, bf16, %d × %d × %d", c.Edge, c.Edge, c.Edge), l.bf16, nil)
	t.add(fmt.Sprintf("cuBLAS, f32, %d × %d × %d", c.Edge, c.Edge, c.Edge), l.f32, nil)
}

// ncclDevice returns d as an nccl.Device, or an error if d does not support NCCL.
func ncclDevice(d device.Device) (nccl.Device, error) {
	if n, ok := d.(nccl.Device); ok {
		return n, nil
	}
	return nil, fmt.Errorf("gpucheck: device %s does not support NCCL", d.Info().Name)
}
