package hardware

import (
	"slices"
	"strings"
)

// instance is a built-in GPU profile. All its rates are assumed: about half of the
// GPU's dense peak, 83% of its memory bandwidth and 84% of the network's line rate,
// which is what AWS's published g6.12xlarge run implies. Rates within a node are guesses.
type instance struct {
	name, gpu                  string
	major, gpus                int
	mib, hostGiB               int64   // what CUDA reports for a GPU; the node's RAM
	f32, bf16                  float64 // TFLOP/s
	memory, intra, inter, host float64 // GB/s
}

// instances begins with the one that stands in for unknown GPUs.
var instances = []instance{
	{"g6.12xlarge", "NVIDIA L4", 8, 4, 22560, 192, 15, 60, 250, 6, 4.2, 12},
	{"g5.12xlarge", "NVIDIA A10G", 8, 4, 22888, 192, 16, 35, 500, 6, 4.2, 12},
	{"g6e.12xlarge", "NVIDIA L40S", 8, 4, 45776, 384, 45, 180, 720, 6, 10.5, 12},
	{"p4d.24xlarge", "NVIDIA A100-SXM4-40GB", 8, 8, 40960, 1152, 10, 156, 1290, 200, 42, 6},
	{"p5.48xlarge", "NVIDIA H100 80GB HBM3", 9, 8, 81559, 2048, 33, 495, 2780, 340, 336, 12},
}

func assumed(value float64) Rate { return Rate{Value: value} }

func (i instance) profile() Profile {
	return Profile{
		Name: i.name, Device: CUDA, GPU: i.gpu, GPUMajor: i.major, GPUs: i.gpus, Memory: i.mib << 20, HostMemory: i.hostGiB << 30,
		F32: assumed(i.f32 * 1e12), BF16: assumed(i.bf16 * 1e12), MemoryBandwidth: assumed(i.memory * 1e9),
		IntraNode: assumed(i.intra * 1e9), InterNode: assumed(i.inter * 1e9), HostBandwidth: assumed(i.host * 1e9),
		IntraNodeLatency: assumed(10e-6), InterNodeLatency: assumed(30e-6),
	}
}

// Names lists the built-in profiles.
func Names() []string {
	names := []string{CPU}
	for _, i := range instances {
		names = append(names, i.name)
	}
	slices.Sort(names)
	return names
}

func builtin(name string) (Profile, bool) {
	for _, i := range instances {
		if i.name == name {
			return i.profile(), true
		}
	}
	return ForCPU(), name == CPU
}

// ForCPU returns assumed rates for a rank with a few AVX2 cores, on 10 Gb/s Ethernet.
// They do not depend on the thread count, which must not affect a run's results.
func ForCPU() Profile {
	return Profile{
		Name: CPU, Device: CPU,
		F32: assumed(200e9), BF16: assumed(200e9), MemoryBandwidth: assumed(20e9),
		IntraNode: assumed(8e9), InterNode: assumed(1.05e9), HostBandwidth: assumed(4e9),
		IntraNodeLatency: assumed(10e-6), InterNodeLatency: assumed(100e-6),
	}
}

// ForGPU returns the built-in profile with the named GPU model. An unknown model gets
// the rates of a PCIe node with a slow network, since overestimating the cost of
// communication is the cheaper error. Memory and the GPU count are left unknown.
func ForGPU(name string) Profile {
	p := instances[0].profile()
	p.Name, p.GPUMajor = "generic-gpu", 0
	for _, i := range instances {
		if gpuModel(i.gpu) == gpuModel(name) {
			p = i.profile()
		}
	}
	p.GPU, p.GPUs, p.Memory, p.HostMemory = name, 0, 0, 0
	return p
}

// gpuModel strips the memory size from names such as "NVIDIA A100-SXM4-80GB".
func gpuModel(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(name, "-40GB"), "-80GB")
}
