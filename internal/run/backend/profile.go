package backend

import (
	"os"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cuda/nvml"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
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
		Link: c.interconnect(s.Workers / max(s.Nodes, 1)), NoPeerAccess: os.Getenv("NCCL_P2P_DISABLE") == "1",
	})
}

// interconnect asks NVML what connects the GPUs of a node's ranks. NVML is optional, so a failure leaves that unknown.
func (c Choice) interconnect(ranks int) hardware.Interconnect {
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
