package backend

import (
	"cmp"
	"fmt"
	"runtime"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/train"
)

// Estimates of the memory that a GPU rank needs beyond its plan and NCCL's buffers. They are
// commonly reported sizes, and are not measured.
const (
	contextBytes = 450 << 20 // the CUDA context, with per-thread stacks
	modulesBytes = 128 << 20 // machine code of our kernels and of cuBLAS
	gpuProcess   = 600 << 20 // host memory of the driver and libraries
)

// Measured host memory of a rank beyond its plan. The base covers the Go and C heaps
// and a 150,000-entry tokenizer; a bf16 GEMM fills up to 13 MiB of scratch per thread.
const (
	processBase   = 44 << 20
	processThread = 14 << 20
)

// ProcessMemory is an upper estimate of a CPU rank's memory beyond its plan.
func ProcessMemory(s config.Scaling) int64 {
	threads := cmp.Or(threadsPerRank(s, s.Workers/max(s.Nodes, 1)), runtime.GOMAXPROCS(0))
	return processBase + int64(threads)*processThread
}

// ownStreams are the compute, gather and reduce streams, and one to measure peak FLOP/s.
const ownStreams = 4

// Overhead is GPU memory that a rank needs beyond its plan.
type Overhead struct {
	Bytes int64
	Use   string
	Exact bool // gofsdp allocates it, so it is not an estimate
}

// GPUOverhead lists a rank's overheads. The simulator has no context or machine code.
func (c Choice) GPUOverhead(s config.Scaling, mesh fsdp.Mesh) []Overhead {
	comms := communicators(mesh)
	streams := ownStreams + comms
	if comms == 4 {
		streams += 2 // gathers and reductions across nodes have their own
	}
	var rows []Overhead
	if c.Kind == CUDA {
		rows = append(rows,
			Overhead{Bytes: contextBytes, Use: "CUDA context"},
			Overhead{Bytes: modulesBytes, Use: "kernel and cuBLAS code"})
	}
	rows = append(rows, Overhead{int64(streams) * cuda.Workspace(c.major()), fmt.Sprintf("cuBLAS workspaces for %d streams", streams), true})
	return append(rows, c.ncclOverhead(s, mesh)...)
}

// NCCLBytes is NCCL's part of GPUOverhead.
func (c Choice) NCCLBytes(s config.Scaling, mesh fsdp.Mesh) int64 {
	return sum(c.ncclOverhead(s, mesh))
}

func sum(rows []Overhead) (bytes int64) {
	for _, row := range rows {
		bytes += row.Bytes
	}
	return bytes
}

// SearchMemory returns the GPU's part of the memory within which a search plans a run that is configured for mesh.
// size is that of the GPU.
func (c Choice) SearchMemory(s config.Scaling, mesh fsdp.Mesh, size int64) autoplan.Memory {
	ring, pipeline := fsdp.Mesh{Within: s.Workers}, s
	pipeline.Sharding.Strategy = string(fsdp.Pipeline)
	return autoplan.Memory{
		GPU: size, GPUOverhead: sum(c.GPUOverhead(s, mesh)), FlatGPUOverhead: sum(c.GPUOverhead(s, ring)),
		PipelineGPUOverhead: c.NCCLBytes(pipeline, ring) - c.NCCLBytes(s, ring),
	}
}

// gpuName returns the driver's name for the GPUs, or "" if it is unknown.
func (c Choice) gpuName() string {
	if devices := c.GPUs.Report.Devices; len(devices) > 0 {
		return devices[0].Name
	}
	return ""
}

// Limits returns what is needed to check that a plan fits the GPUs; nil for the CPU.
func (c Choice) Limits(s config.Scaling, mesh fsdp.Mesh) *train.DeviceMemory {
	if c.GPUs == nil {
		return nil
	}
	return &train.DeviceMemory{
		Overhead: sum(c.GPUOverhead(s, mesh)), Process: c.HostOverhead(s), Host: HostMemory(), Ranks: s.Workers / s.Nodes, Lacks: noKernel,
	}
}

// HostOverhead is an upper estimate of a rank's host memory beyond its plan.
func (c Choice) HostOverhead(s config.Scaling) int64 {
	if c.Kind == CUDA {
		return ProcessMemory(s) + gpuProcess
	}
	return ProcessMemory(s)
}

// ForProfile returns a device that need not be present, for estimates of memory.
func ForProfile(p hardware.Profile) Choice {
	gpus := &GPUs{profile: &p}
	if p.GPUMajor > 0 {
		gpus.Report.Devices = []cuda.Properties{{Name: p.GPU, Major: p.GPUMajor, SMs: p.SMs}}
	}
	return gpus.For(p.Device)
}

// unknownMajor is assumed for an absent GPU, because it has the largest workspaces.
const unknownMajor = 9

// major is the first number of the GPUs' compute capability.
func (c Choice) major() int {
	if devices := c.GPUs.Report.Devices; len(devices) > 0 {
		return devices[0].Major
	}
	return unknownMajor
}

// HostMemory returns the memory available to this machine's ranks, or 0 if unknown.
func HostMemory() int64 {
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		return 0
	}
	defer dev.Close()
	return dev.Info().Memory
}

// noKernel says why GPUs cannot do an operation of a plan.
func noKernel(op device.Op) error {
	err := cuda.Runs(op)
	if err == nil {
		return nil
	}
	remedy := "use a supported model"
	switch op.(type) {
	case *device.Attention, *device.AttentionBackward, *device.AttentionDecode:
		remedy += " (head_dim of its config.json, or hidden_size / num_attention_heads where that is left out)"
	case *device.DeltaRule, *device.DeltaRuleBackward, *device.DeltaRuleDecode:
		remedy += " (linear_key_head_dim and linear_value_head_dim of its config.json)"
	}
	return fmt.Errorf("%w; %s, or set scaling.device: cpu", err, remedy)
}

// Variables are the NAME=value entries of the environment of ranks on other machines. Some change NCCL's memory.
type Variables []string

// With returns c for ranks that have these variables.
func (c Choice) With(v Variables) Choice {
	c.variables = v
	return c
}

// RankMemory estimates the GPU and host bytes of one rank on another machine. It probes
// no hardware.
func (v Variables) RankMemory(s config.Scaling, plan *fsdp.Plan, gpu bool) (gpuBytes, hostBytes int64) {
	const assumedThreads = 12 // a quarter of a g6.12xlarge
	s.Threads = cmp.Or(s.Threads, assumedThreads)
	if !gpu {
		return 0, plan.Bytes() + ProcessMemory(s)
	}
	c := Choice{Kind: CUDA, GPUs: &GPUs{}}
	if p, err := hardware.Load(s.Hardware); err == nil && p.Device == CUDA && p.Link == hardware.NVLink {
		p.Standalone = false
		c = ForProfile(p).With(v)
	}
	gpuBytes, hostBytes = plan.Apart()
	return gpuBytes + sum(c.GPUOverhead(s, plan.Mesh)), hostBytes + c.HostOverhead(s)
}
