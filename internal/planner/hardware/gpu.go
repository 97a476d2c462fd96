package hardware

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// A gpuType is a GPU model. All its rates are assumed: about half of the dense peak and 83% of the
// memory bandwidth that NVIDIA gives for it. Rates within a node are guesses.
type gpuType struct {
	name         string
	major, minor int // the compute capability
	sms          int
	mib          int64   // what the driver reports
	f32, bf16    float64 // TFLOP/s
	memory, host float64 // GB/s
	pcie, nvlink float64 // GB/s within a node; nvlink is 0 if the model has none
}

var (
	a10g      = gpuType{"NVIDIA A10G", 8, 6, 80, 22888, 16, 35, 500, 12, 6, 0}
	l4        = gpuType{"NVIDIA L4", 8, 9, 58, 22560, 15, 60, 250, 12, 6, 0}
	l40s      = gpuType{"NVIDIA L40S", 8, 9, 142, 45776, 45, 180, 720, 12, 6, 0}
	a100      = gpuType{"NVIDIA A100-SXM4-40GB", 8, 0, 108, 40960, 10, 156, 1290, 6, 6, 200}
	a100Large = gpuType{"NVIDIA A100-SXM4-80GB", 8, 0, 108, 81920, 10, 156, 1290, 6, 6, 200}
	h100      = gpuType{"NVIDIA H100 80GB HBM3", 9, 0, 132, 81559, 33, 495, 2780, 12, 12, 340}
	h200      = gpuType{"NVIDIA H200", 9, 0, 132, 143771, 33, 495, 3980, 12, 12, 340}
	b200      = gpuType{"NVIDIA B200", 10, 0, 148, 183359, 38, 1125, 6390, 12, 12, 680} // the 180 GB model has 7.7 TB/s, not the GB200's 8
)

// pcieCards are the models that no instance type has. They have NVLink only with a bridge between two of them.
var pcieCards = []gpuType{
	{"NVIDIA A100-PCIE-40GB", 8, 0, 108, 40960, 10, 156, 1290, 12, 6, 200},
	{"NVIDIA A100 80GB PCIe", 8, 0, 108, 81920, 10, 156, 1600, 12, 6, 200},
	{"NVIDIA H100 PCIe", 9, 0, 114, 81559, 25, 378, 1660, 12, 12, 200},
	{"NVIDIA GeForce RTX 4090", 8, 9, 128, 24564, 41, 83, 840, 12, 6, 0},
	{"NVIDIA GeForce RTX 5090", 12, 0, 170, 32607, 52, 105, 1490, 12, 12, 0},
}

// cards are all listed models.
var cards = append([]gpuType{a10g, l4, l40s, a100, a100Large, h100, h200, b200}, pcieCards...)

// profileName is such as "geforce-rtx-4090".
func (g gpuType) profileName() string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimPrefix(g.name, "NVIDIA "), " ", "-"))
}

// cardProfile returns the profile of a machine with any number of the card with that profileName.
func cardProfile(name string) (Profile, bool) {
	for _, g := range cards {
		if g.profileName() == name {
			p := ForGPU(g.name)
			p.Name = name
			p.Memory = g.mib << 20
			return p, true
		}
	}
	return Profile{}, false
}

// Interconnect is what connects all GPUs that a run uses on a node.
type Interconnect int

// The values of Interconnect.
const (
	UnknownInterconnect Interconnect = iota // NVLink is assumed for listed SXM modules, and PCIe for all others
	PCIe
	NVLink
)

// slowestNVLink is the rate in GB/s for NVLink between GPUs for which none is listed.
const slowestNVLink = 40

// GPUs describes a node's GPUs. A number is 0 if it is unknown.
type GPUs struct {
	Name         string
	Major, Minor int // the compute capability
	SMs          int
	Memory       int64 // bytes of each
	Link         Interconnect
	NoPeerAccess bool // NCCL is set not to use Link
}

// ForGPU is ForGPUs for GPUs of which only the name is known.
func ForGPU(name string) Profile { return ForGPUs(GPUs{Name: name}) }

// ForDevice is ForGPUs for a device.Info, whose ISA is such as "sm_89".
func ForDevice(name, isa string, memory int64) Profile {
	var capability int
	_, _ = fmt.Sscanf(isa, "sm_%d", &capability) // or it stays unknown
	return ForGPUs(GPUs{Name: name, Major: capability / 10, Minor: capability % 10, Memory: memory})
}

// ForGPUs returns the profile of a machine with these GPUs. A model that no instance type has gets a slow network.
// An unlisted one gets the rates of the nearest listed model or, if its capability is unknown, the L4's.
// Memory and the GPU count are left unknown.
func ForGPUs(g GPUs) Profile {
	isNamed := func(t gpuType) bool { return gpuModel(t.name) == gpuModel(g.Name) }
	i, inInstance := findInstance(func(i Instance) bool { return isNamed(i.gpu) })
	link := cmp.Or(g.Link, PCIe)
	switch card := slices.IndexFunc(pcieCards, isNamed); {
	case inInstance:
		link = g.Link
	case card >= 0:
		i.gpu = pcieCards[card]
		i.Name = i.gpu.profileName()
	case g.Major > 0:
		i.gpu = g.nearest()
		i.Name = fmt.Sprintf("%s (the nearest to %s)", i.gpu.profileName(), g.Name)
	default:
		i.Name, i.gpu.major = "generic-gpu", 0
	}
	p := i.Profile()
	switch {
	case link == PCIe || g.NoPeerAccess:
		p.IntraNode = assumed(i.gpu.pcie * 1e9)
	case link == NVLink:
		p.IntraNode = assumed(cmp.Or(i.gpu.nvlink, slowestNVLink) * 1e9)
	}
	p.GPU = g.Name
	p.GPUs, p.Memory, p.HostMemory = 0, 0, 0
	p.detected = g
	return p
}

// nearest returns the listed model with the closest compute capability and, among those, the closest size.
func (g GPUs) nearest() gpuType {
	logRatio := func(own, listed int64) float64 {
		return math.Abs(math.Log(float64(cmp.Or(own, listed)) / float64(listed)))
	}
	distances := func(t gpuType) []float64 {
		return []float64{
			math.Abs(float64(g.Major - t.major)),
			math.Abs(float64(g.Minor - t.minor)),
			logRatio(int64(g.SMs), int64(t.sms)) + logRatio(g.Memory, t.mib<<20),
		}
	}
	return slices.MinFunc(cards, func(a, b gpuType) int { return slices.Compare(distances(a), distances(b)) })
}

// ByNameOnly returns p with the rates that its GPU's name and link alone would give, which for an unlisted model
// are the L4's. The batches of older configurations depend on those.
func (p Profile) ByNameOnly() Profile {
	if p.detected.Major == 0 {
		return p
	}
	return ForGPUs(GPUs{Name: p.detected.Name, Link: p.detected.Link})
}

// gpuModel strips the memory size from names such as "NVIDIA A100-SXM4-80GB".
func gpuModel(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(name, "-40GB"), "-80GB")
}
