// Package hardware describes a cluster by its compute and link rates, for predicting
// step times. It holds the built-in profiles and the JSON file format, and measures
// nothing itself.
package hardware

import (
	"encoding/json"
	"fmt"
	"slices"
)

// Values of Profile.Device.
const (
	CPU  = "cpu"
	CUDA = "cuda"
)

// Profile describes one node of a cluster of identical nodes. Rates are sustained
// rates per rank unless noted, in FLOP/s, bytes/s and seconds.
type Profile struct {
	Name     string `json:"name"`
	Device   string `json:"device"`                  // CPU or CUDA
	GPU      string `json:"gpu,omitempty"`           // the driver's name for it
	GPUMajor int    `json:"gpu_major,omitempty"`     // of the compute capability; 0 if unknown
	GPUs     int    `json:"gpus_per_node,omitempty"` // 0 if unknown
	Memory   int64  `json:"memory,omitempty"`        // bytes of one GPU, or of a CPU node; 0 if unknown
	// HostMemory is the RAM of a GPU node in bytes, or 0 if unknown.
	HostMemory int64 `json:"host_memory,omitempty"`

	SMs  int          `json:"gpu_sms,omitempty"`  // 0 if unknown
	Link Interconnect `json:"gpu_link,omitempty"` // it sets the size of NCCL's buffers
	// EFA says that NCCL loads AWS's plugin, which enlarges its buffers over NVLink.
	EFA bool `json:"efa,omitempty"`
	// Standalone says that a job on one such node is started with gofsdp train, and not as a RayJob.
	Standalone bool `json:"standalone,omitempty"`

	F32  Rate `json:"f32_flops"`  // of GEMMs and attention
	BF16 Rate `json:"bf16_flops"` // of cuBLAS, or of a CPU's kernels
	// Attention and GroupedGEMM are the rates of our own GPU kernels in bf16, counting the products that the
	// backward pass of attention repeats. The zero Rate stands for BF16.
	Attention       Rate `json:"attention_flops,omitzero"`
	GroupedGEMM     Rate `json:"grouped_gemm_flops,omitzero"`
	MemoryBandwidth Rate `json:"memory_bandwidth"`
	// IntraNode is what each rank receives in a collective within a node (NCCL's bus
	// bandwidth). InterNode is what a whole node receives from other nodes, summed over
	// its ranks. Both links are full duplex.
	IntraNode Rate `json:"intra_node_bandwidth"`
	InterNode Rate `json:"inter_node_bandwidth"`
	// HostBandwidth is, for a GPU, the rate of copies to or from host memory. For a CPU
	// rank it is the rate at which TCP traffic would occupy all of the rank's cores.
	HostBandwidth Rate `json:"host_bandwidth"`
	// The latencies are those of a small collective between two ranks.
	IntraNodeLatency Rate `json:"intra_node_latency"`
	InterNodeLatency Rate `json:"inter_node_latency"`
	// Contention is the share of a transfer between nodes for which a GPU's link within
	// the node is unavailable: 1 if the two never overlap. Whatever its value, the
	// transfer's bytes also cross that link.
	Contention Rate `json:"link_contention,omitzero"`
	// The shift rates are those of a collective.Shift around the ranks of one node, and
	// around all ranks of several nodes. A bandwidth is one rank's tensor size over the
	// time of the shift. Each is the zero Rate if unknown.
	IntraNodeShift        Rate `json:"intra_node_shift_bandwidth,omitzero"`
	InterNodeShift        Rate `json:"inter_node_shift_bandwidth,omitzero"`
	IntraNodeShiftLatency Rate `json:"intra_node_shift_latency,omitzero"`
	InterNodeShiftLatency Rate `json:"inter_node_shift_latency,omitzero"`

	base string // the built-in profile that a file names
}

// Rate is a figure that was either measured on the hardware or assumed.
type Rate struct {
	Value    float64 `json:"value"`
	Measured bool    `json:"measured"`
}

// NamedRate is a Rate of a Profile with its key in the file.
type NamedRate struct {
	*Rate
	Key  string
	unit string
}

// Rates lists the rates that every profile has, in file order.
func (p *Profile) Rates() []NamedRate {
	return []NamedRate{
		{&p.F32, "f32_flops", "FLOP/s"},
		{&p.BF16, "bf16_flops", "FLOP/s"},
		{&p.MemoryBandwidth, "memory_bandwidth", "B/s"},
		{&p.IntraNode, "intra_node_bandwidth", "B/s"},
		{&p.InterNode, "inter_node_bandwidth", "B/s"},
		{&p.HostBandwidth, "host_bandwidth", "B/s"},
		{&p.IntraNodeLatency, "intra_node_latency", "s"},
		{&p.InterNodeLatency, "inter_node_latency", "s"},
	}
}

// optionalRates lists the rates that a profile may omit, in file order.
func (p *Profile) optionalRates() []NamedRate {
	return []NamedRate{
		{&p.Attention, "attention_flops", "FLOP/s"},
		{&p.GroupedGEMM, "grouped_gemm_flops", "FLOP/s"},
		{&p.Contention, "link_contention", ""},
		{&p.IntraNodeShift, "intra_node_shift_bandwidth", "B/s"},
		{&p.InterNodeShift, "inter_node_shift_bandwidth", "B/s"},
		{&p.IntraNodeShiftLatency, "intra_node_shift_latency", "s"},
		{&p.InterNodeShiftLatency, "inter_node_shift_latency", "s"},
	}
}

// AllRates lists every rate that a profile can have.
func (p *Profile) AllRates() []NamedRate { return append(p.Rates(), p.optionalRates()...) }

// ShownRates is Rates with the optional rates that the profile has.
func (p *Profile) ShownRates() []NamedRate {
	present := slices.DeleteFunc(p.optionalRates(), func(r NamedRate) bool { return *r.Rate == Rate{} })
	return append(p.Rates(), present...)
}

// String formats the value with its unit, such as "4.2 GB/s".
func (r NamedRate) String() string {
	scale, prefix := 1e6, "M"
	switch {
	case r.unit == "":
		return fmt.Sprintf("%.2f", r.Value)
	case r.unit == "s":
		scale, prefix = 1e-6, "µ"
	case r.Value >= 1e12:
		scale, prefix = 1e12, "T"
	case r.Value >= 1e9:
		scale, prefix = 1e9, "G"
	}
	return fmt.Sprintf("%.4g %s%s", r.Value/scale, prefix, r.unit)
}

// Marshal validates the profile and returns it as a file that Load reads.
func (p Profile) Marshal() ([]byte, error) {
	if err := p.validate(); err != nil {
		return nil, err
	}
	data, err := json.MarshalIndent(p, "", "  ")
	return append(data, '\n'), err
}

func (p *Profile) validate() error {
	switch {
	case p.Device != CPU && p.Device != CUDA:
		return fmt.Errorf(`device is %q; set it to cpu or cuda, or name a built-in profile in "base"`, p.Device)
	case p.Memory != 0 && p.Memory < 1<<20:
		return fmt.Errorf("memory is %d; give it in bytes", p.Memory)
	case p.HostMemory != 0 && p.HostMemory < 1<<20:
		return fmt.Errorf("host_memory is %d; give it in bytes", p.HostMemory)
	case p.GPUs < 0:
		return fmt.Errorf("gpus_per_node is %d; it cannot be negative", p.GPUs)
	case p.SMs < 0:
		return fmt.Errorf("gpu_sms is %d; it cannot be negative", p.SMs)
	case p.Link != UnknownInterconnect && p.Link != PCIe && p.Link != NVLink:
		return fmt.Errorf("gpu_link is %q; set it to nvlink or pcie", p.Link)
	}
	// The bounds catch values given in GB/s, TFLOP/s or microseconds.
	for _, r := range p.ShownRates() {
		switch {
		case r.unit == "":
			if !(r.Value >= 0 && r.Value <= 1) {
				return fmt.Errorf("%s is %g; give a share between 0 and 1", r.Key, r.Value)
			}
		case r.unit == "s":
			if !(r.Value >= 0 && r.Value < 1) {
				return fmt.Errorf("%s is %g; give it in seconds, below 1, such as 30e-6", r.Key, r.Value)
			}
		case r.Value == 0:
			return fmt.Errorf(`%s is missing or 0; give it in %s, or inherit it from a built-in profile with "base"`, r.Key, r.unit)
		case !(r.Value >= 1e4 && r.Value <= 1e20):
			return fmt.Errorf("%s is %g; give it in %s without a prefix, such as 4.2e9", r.Key, r.Value, r.unit)
		}
	}
	return nil
}
