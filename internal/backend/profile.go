package backend

import (
	"os"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/nccl"
)

// Profile returns the assumed rates of this machine's devices.
func (c Choice) Profile(s config.Scaling) hardware.Profile {
	if c.GPUs == nil {
		return hardware.ForCPU()
	}
	if len(c.GPUs.Report.Devices) == 0 {
		return hardware.ForGPU("")
	}
	d := c.GPUs.Report.Devices[0]
	return hardware.ForGPUs(hardware.GPUs{
		Name: d.Name, Major: d.Major, Minor: d.Minor, SMs: d.SMs, Memory: d.Memory,
		Link: c.interconnect(ranksPerNode(s)), NoPeerAccess: c.peerAccessIsOff(), EFA: c.hasEFAPlugin(),
	})
}

func ranksPerNode(s config.Scaling) int { return max(s.Workers/max(s.Nodes, 1), 1) }

func (c Choice) peerAccessIsOff() bool {
	level := c.getenv("NCCL_P2P_LEVEL")
	return c.getenv("NCCL_P2P_DISABLE") == "1" || level == "LOC" || level == "0"
}

// efaPluginDir is where AWS's EFA installer puts aws-ofi-nccl.
const efaPluginDir = "/opt/amazon/ofi-nccl"

// hasEFAPlugin reports whether NCCL is likely to load AWS's plugin.
func (c Choice) hasEFAPlugin() bool {
	if p := c.GPUs.profile; p != nil {
		return p.EFA
	}
	_, _, hasEFA := nccl.ReadEFACounters()
	_, err := os.Stat(efaPluginDir)
	return c.Kind == CUDA && (hasEFA || err == nil)
}

// usesNVLink reports whether NCCL connects the first n GPUs of a node over NVLink.
func (c Choice) usesNVLink(n int) bool {
	if p := c.GPUs.profile; p != nil {
		return p.Link == hardware.NVLink && !c.peerAccessIsOff()
	}
	return c.Profile(config.Scaling{Workers: n}).Link == hardware.NVLink
}

// interconnect returns what connects the GPUs of a node's ranks. Loading NVML is slow, so it asks only once.
func (c Choice) interconnect(ranks int) hardware.Interconnect {
	link, known := c.GPUs.links.Load(ranks)
	if !known {
		link, _ = c.GPUs.links.LoadOrStore(ranks, c.askNVML(ranks))
	}
	return link.(hardware.Interconnect)
}

// askNVML is interconnect without the cache. NVML is optional, so a failure leaves the link unknown.
func (c Choice) askNVML(ranks int) hardware.Interconnect {
	var uuids []string
	for _, d := range c.GPUs.Report.Devices {
		if d.Problem == "" && len(uuids) < ranks {
			uuids = append(uuids, d.UUID)
		}
	}
	if c.Kind != CUDA || len(uuids) < 2 {
		return hardware.UnknownInterconnect
	}
	library, err := nvml.Open(nvml.Sources{})
	if err != nil {
		return hardware.UnknownInterconnect
	}
	defer library.Close() // only read
	switch connected, err := library.HasNVLink(uuids); {
	case err != nil:
		return hardware.UnknownInterconnect
	case connected:
		return hardware.NVLink
	}
	return hardware.PCIe
}
