package hardware

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// A gpuType is a GPU model. All its rates are assumed. Unless tensorRates says otherwise, they are about half of
// the dense peak and 83% of the memory bandwidth that NVIDIA gives for it. Rates within a node are guesses.
type gpuType struct {
	name         string
	major, minor int // the compute capability
	sms          int
	mib          int64   // CUDA's total, rounded down. nvidia-smi also counts what the driver reserves
	f32          float64 // TFLOP/s
	tensorRates
	memory, host float64 // GB/s
	pcie, nvlink float64 // GB/s within a node; nvlink is 0 if the model has none
}

// tensorRates are rates in bf16, in TFLOP/s. The planner's README cites the measurements.
type tensorRates struct {
	// halfPeak is the rate of all kernels on a card without a published measurement. The others are then 0.
	halfPeak float64
	// cuBLAS is 85% of the best GEMM that was measured, whose shape was searched for.
	cuBLAS float64
	// attention is the rate of our kernels, counting the products that they repeat. They use the instructions of
	// FlashAttention-2, and stay below its best: 230 on an A100, and 335 on an H100. Other cards are scaled from those.
	attention float64
}

var (
	ampereRates = tensorRates{halfPeak: 156, cuBLAS: 230, attention: 195}
	// A PCIe card has a lower power limit.
	amperePCIeRates = tensorRates{halfPeak: 156, cuBLAS: 215, attention: 180}
	hopperRates     = tensorRates{halfPeak: 495, cuBLAS: 675, attention: 330}
	hopperPCIeRates = tensorRates{halfPeak: 378, attention: 250}
	blackwellRates  = tensorRates{halfPeak: 1125, cuBLAS: 1480, attention: 370}
)

var (
	a10g      = gpuType{"NVIDIA A10G", 8, 6, 80, 22580, 16, tensorRates{halfPeak: 35}, 500, 12, 6, 0}
	l4        = gpuType{"NVIDIA L4", 8, 9, 58, 22560, 15, tensorRates{halfPeak: 60}, 250, 12, 6, 0}
	l40s      = gpuType{"NVIDIA L40S", 8, 9, 142, 45400, 45, tensorRates{halfPeak: 180}, 720, 12, 6, 0}
	a100      = gpuType{"NVIDIA A100-SXM4-40GB", 8, 0, 108, 40320, 10, ampereRates, 1290, 6, 6, 200}
	a100Large = gpuType{"NVIDIA A100-SXM4-80GB", 8, 0, 108, 81030, 10, ampereRates, 1690, 6, 6, 200}
	h100      = gpuType{"NVIDIA H100 80GB HBM3", 9, 0, 132, 80990, 33, hopperRates, 2780, 12, 12, 340}
	h200      = gpuType{"NVIDIA H200", 9, 0, 132, 143070, 33, hopperRates, 3980, 12, 12, 340}
	// The 180 GB model has 7.7 TB/s, not the GB200's 8.
	b200 = gpuType{"NVIDIA B200", 10, 0, 148, 182620, 38, blackwellRates, 6390, 12, 12, 680}
)

// pcieCards are the models that no instance type has. They have NVLink only with a bridge between two of them.
var pcieCards = []gpuType{
	{"NVIDIA A100-PCIE-40GB", 8, 0, 108, 40320, 10, amperePCIeRates, 1290, 12, 6, 200},
	{"NVIDIA A100 80GB PCIe", 8, 0, 108, 81030, 10, amperePCIeRates, 1600, 12, 6, 200},
	{"NVIDIA H100 PCIe", 9, 0, 114, 80990, 25, hopperPCIeRates, 1660, 12, 12, 200},
	{"NVIDIA GeForce RTX 4090", 8, 9, 128, 24070, 41, tensorRates{halfPeak: 83}, 840, 12, 6, 0},
	{"NVIDIA GeForce RTX 5090", 12, 0, 170, 32060, 52, tensorRates{halfPeak: 105}, 1490, 12, 12, 0},
}

// gemm is the rate of cuBLAS in FLOP/s.
func (r tensorRates) gemm() Rate { return assumed(cmp.Or(r.cuBLAS, r.halfPeak) * 1e12) }

// ownKernels returns the rates of our attention and grouped GEMMs in FLOP/s, which are 0 if they are those of cuBLAS.
// Nobody has published a measurement of a kernel like our grouped GEMM, so it gets no more than half of the peak.
func (r tensorRates) ownKernels() (attention, groupedGEMM Rate) {
	return assumed(r.attention * 1e12), assumed(min(r.attention, r.halfPeak) * 1e12)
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
type Interconnect string

// The values of Interconnect.
const (
	UnknownInterconnect Interconnect = "" // NVLink is assumed for SXM modules, and PCIe for all others
	PCIe                Interconnect = "pcie"
	NVLink              Interconnect = "nvlink"
)

// NVLinks returns the number of links of a GPU model that is known to have NVLink.
func NVLinks(gpu string, major int) int {
	switch {
	case strings.Contains(gpu, "A800"), strings.Contains(gpu, "H800"):
		return 8
	case strings.Contains(gpu, "A40"), strings.Contains(gpu, "RTX"):
		return 4
	case major >= 9:
		return 18
	}
	return 12
}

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
	EFA          bool // see Profile.EFA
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
// An unlisted one gets the rates of the nearest listed model or, if its capability is unknown, the L4's. A GPU with
// fewer SMs than that model, such as a MIG instance, gets its share. Memory and the GPU count are left unknown.
func ForGPUs(g GPUs) Profile {
	i, link := g.instance()
	if _, _, isMIG := strings.Cut(g.Name, migInfix); isMIG && g.SMs > 0 {
		i.Name = fmt.Sprintf("%s (%d of %d SMs)", i.Name, g.SMs, i.gpu.sms)
		i.gpu.memory *= min(float64(cmp.Or(g.Memory>>20, i.gpu.mib))/float64(i.gpu.mib), 1) // a slice has its own memory channels
	}
	p := i.Profile()
	if g.SMs > 0 && g.SMs < p.SMs {
		for _, rate := range []*Rate{&p.F32, &p.BF16, &p.Attention, &p.GroupedGEMM} {
			rate.Value *= float64(g.SMs) / float64(p.SMs)
		}
	}
	switch {
	case link == PCIe || g.NoPeerAccess:
		p.Link, p.IntraNode = PCIe, assumed(i.gpu.pcie*1e9)
	case link == NVLink:
		p.Link, p.IntraNode = NVLink, assumed(cmp.Or(i.gpu.nvlink, slowestNVLink)*1e9)
	}
	p.GPU, p.SMs = g.Name, cmp.Or(g.SMs, p.SMs)
	p.GPUs, p.Memory, p.HostMemory = 0, 0, 0
	p.EFA = g.EFA
	return p
}

// migInfix separates the GPU from the slice in a name such as "NVIDIA H100 80GB HBM3 MIG 2g.20gb".
const migInfix = " MIG "

// instance returns the node that stands for the GPUs, and their link, which is unknown if it is the node's.
func (g GPUs) instance() (Instance, Interconnect) {
	name, _, isMIG := strings.Cut(g.Name, migInfix)
	if g.Major == 0 {
		name = g.Name
	}
	isNamed := func(t gpuType) bool { return t.name == name }
	if !slices.ContainsFunc(cards, isNamed) {
		isNamed = func(t gpuType) bool { return gpuModel(t.name) == gpuModel(name) }
	}
	i, inInstance := findInstance(func(i Instance) bool { return isNamed(i.gpu) })
	link := cmp.Or(g.Link, PCIe)
	switch card := slices.IndexFunc(pcieCards, isNamed); {
	case inInstance && !isMIG:
		link = g.Link
		if g.Major > 0 && i.gpu.nvlink > 0 && !g.EFA { // NCCL's memory is not that of the instance type
			i.Name = i.gpu.profileName()
		}
	case inInstance:
		i.Name = i.gpu.profileName()
	case card >= 0:
		i.gpu = pcieCards[card]
		i.Name = i.gpu.profileName()
	case g.Major > 0:
		i.gpu = g.nearest()
		i.gpu.nvlink *= float64(NVLinks(name, g.Major)) / float64(NVLinks(i.gpu.name, i.gpu.major))
		i.Name = fmt.Sprintf("%s (the nearest to %s)", i.gpu.profileName(), g.Name)
		if strings.Contains(name, "SXM") || name == "NVIDIA H800" {
			link = cmp.Or(g.Link, NVLink)
		}
	default:
		i.Name = "generic-gpu"
		i.gpu.major, i.gpu.sms = 0, 0
	}
	return i, link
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

// gpuModel strips the memory size from names such as "NVIDIA A100-PCIE-80GB".
func gpuModel(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(name, "-40GB"), "-80GB")
}
