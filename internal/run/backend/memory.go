package backend

import (
	"cmp"
	"fmt"
	"runtime"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/train"
)

// Estimates of the memory that a GPU rank needs beyond its plan. They come from
// NCCL's constants and commonly reported sizes, and are not measured.
const (
	contextBytes = 450 << 20 // the CUDA context, with per-thread stacks
	modulesBytes = 128 << 20 // machine code of our kernels and of cuBLAS
	// NCCL 2.29 allocates ncclBufferBytes (LL, LL128 and Simple together; see its
	// src/transport/shm.cc) per channel and ring neighbor. It uses 2 to 4 channels
	// over PCIe and up to 32 over NVLink.
	ncclBufferBytes = 9637888
	ncclChannels    = 8
	ncclNeighbours  = 2
	agreementBytes  = 64 << 10  // package nccl's scratch buffer per communicator
	gpuProcess      = 600 << 20 // host memory of the driver and libraries
)

// GPU memory of the point-to-point connections that an all-to-all or a shift needs, from NCCL 2.29.
const (
	// Per channel and peer on the same node: ncclBufferBytes to receive and a header to
	// send, each rounded up to 2 MiB (src/transport/p2p.cc).
	ncclPeerBytes = 12 << 20
	// Per channel, for all peers on other nodes together: 16 chunks of 128 KiB in each
	// direction (sharedNetBuffersInit in src/transport/net.cc).
	ncclNetworkBytes = 4 << 20
	// A peer gets 2 channels over PCIe, and 2 per link over NVLink, up to the communicator's
	// total (src/graph/paths.cc). Those are upper bounds: in a communicator that spans nodes, all peers
	// get one per network adapter of a GPU, unless NCCL_NCHANNELS_PER_NET_PEER asks for more.
	ncclPCIeChannels   = 2
	ncclNVLinkChannels = 32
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
	kind, major := c.Kind, c.major()
	comms := 0
	for _, axis := range []fsdp.Axis{fsdp.Across, fsdp.Within} {
		if mesh.Along(axis) > 1 {
			comms += 2 // one gathers and one reduces
		}
	}
	streams := ownStreams + comms
	if comms == 4 {
		streams += 2 // gathers and reductions across nodes have their own
	}
	var rows []Overhead
	if kind == CUDA {
		rows = append(rows,
			Overhead{Bytes: contextBytes, Use: "CUDA context"},
			Overhead{Bytes: modulesBytes, Use: "kernel and cuBLAS code"})
	}
	rows = append(rows, Overhead{int64(streams) * cuda.Workspace(major), fmt.Sprintf("cuBLAS workspaces for %d streams", streams), true})
	if comms > 0 {
		each := int64(agreementBytes)
		if kind == CUDA {
			each += ncclChannels * ncclNeighbours * ncclBufferBytes
		}
		rows = append(rows, Overhead{int64(comms) * each, text.Count(comms, "NCCL communicator"), kind == Sim})
	}
	if bytes, use := c.pointToPointBytes(s, mesh); bytes > 0 {
		rows = append(rows, Overhead{Bytes: bytes, Use: "NCCL buffers for " + use})
	}
	return rows
}

// pointToPointBytes estimates NCCL's point-to-point buffers on the rank that needs the most.
// Compressed gradients use them on each mesh axis's reduce communicator. A pipeline connects all
// ranks of its ring, because logits and expert loads return by all-to-all. The simulator allocates none.
func (c Choice) pointToPointBytes(s config.Scaling, mesh fsdp.Mesh) (bytes int64, use string) {
	pipeline := s.Sharding.Strategy == string(fsdp.Pipeline)
	if c.Kind != CUDA || !pipeline && cmp.Or(s.Sharding.Compress.Gradients, "none") == "none" {
		return 0, ""
	}
	// An L4 has neither peer access nor GPUDirect RDMA, so NCCL keeps these buffers in host memory
	// (src/transport/shm.cc).
	if c.gpuName() == "NVIDIA L4" {
		return 0, ""
	}
	perNode, within := max(s.Workers/max(s.Nodes, 1), 1), mesh.Along(fsdp.Within)
	channels, total := int64(ncclPCIeChannels), int64(ncclChannels)
	// A pipeline is for slow links, so an unknown GPU is not assumed to have NVLink.
	if c.hasNVLink() && (!pipeline || len(c.GPUs.Report.Devices) > 0) {
		channels, total = ncclNVLinkChannels, ncclNVLinkChannels
	}
	bytes = channels * int64(min(within, perNode)-1) * ncclPeerBytes
	if within > perNode || !pipeline && mesh.Along(fsdp.Across) > 1 {
		bytes += total * ncclNetworkBytes
	}
	if pipeline {
		return bytes, "shifts and all-to-all"
	}
	return bytes, "all-to-all"
}

// hasNVLink guesses from the model. Compute capabilities 9 and 10 usually have it.
func (c Choice) hasNVLink() bool {
	return c.major() == 9 || c.major() == 10 || strings.Contains(c.gpuName(), "A100")
}

// gpuName returns the driver's name for the GPUs, or "" if it is unknown.
func (c Choice) gpuName() string {
	if devices := c.GPUs.Report.Devices; len(devices) > 0 {
		return devices[0].Name
	}
	return ""
}

// PipelineOverhead returns what changing the strategy to pipeline adds to GPUOverhead.
func (c Choice) PipelineOverhead(s config.Scaling) int64 {
	ring := fsdp.Mesh{Within: s.Workers}
	before, _ := c.pointToPointBytes(s, ring)
	s.Sharding.Strategy = string(fsdp.Pipeline)
	after, _ := c.pointToPointBytes(s, ring)
	return after - before
}

// Limits returns what is needed to check that a plan fits the GPUs; nil for the CPU.
func (c Choice) Limits(s config.Scaling, mesh fsdp.Mesh) *train.Apart {
	if c.GPUs == nil {
		return nil
	}
	a := &train.Apart{Process: c.HostOverhead(s), Host: HostMemory(), Ranks: s.Workers / s.Nodes, Lacks: noKernel}
	for _, row := range c.GPUOverhead(s, mesh) {
		a.Besides += row.Bytes
	}
	return a
}

// HostOverhead is an upper estimate of a rank's host memory beyond its plan.
func (c Choice) HostOverhead(s config.Scaling) int64 {
	if c.Kind == CUDA {
		return ProcessMemory(s) + gpuProcess
	}
	return ProcessMemory(s)
}

// ForProfile returns a device that need not be present, for estimates of memory. major is
// the first number of the named GPU's compute capability, or 0 if unknown.
func ForProfile(kind, gpu string, major int) Choice {
	gpus := &GPUs{}
	if major > 0 {
		gpus.Report.Devices = []cuda.Properties{{Name: gpu, Major: major}}
	}
	return gpus.For(kind)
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

// RankMemory estimates the GPU and host bytes of one rank on another machine. It probes
// no hardware.
func RankMemory(s config.Scaling, plan *fsdp.Plan, gpu bool) (gpuBytes, hostBytes int64) {
	const assumedThreads = 12 // a quarter of a g6.12xlarge
	s.Threads = cmp.Or(s.Threads, assumedThreads)
	if !gpu {
		return 0, plan.Bytes() + ProcessMemory(s)
	}
	c := Choice{Kind: CUDA, GPUs: &GPUs{}}
	gpuBytes, hostBytes = plan.Apart()
	for _, row := range c.GPUOverhead(s, plan.Mesh) {
		gpuBytes += row.Bytes
	}
	return gpuBytes, hostBytes + c.HostOverhead(s)
}
