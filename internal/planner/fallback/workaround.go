package fallback

import (
	"slices"
	"strings"
)

// A Workaround turns off a feature of NCCL that some machines offer although it does not work.
type Workaround struct {
	Variable string   // NAME=value
	Cause    string   // what may be broken
	controls []string // NCCL's variables for the feature
}

// Workarounds are indexed by Fault.Kind. NCCL reads their variables in src/graph/paths.cc and src/transport/nvls.cc.
var Workarounds = map[string]Workaround{
	PeerAccess: {"NCCL_P2P_DISABLE=1", "PCIe ACS or an IOMMU may block peer access between the GPUs", []string{"NCCL_P2P_DISABLE", "NCCL_P2P_LEVEL"}},
	NVLS:       {"NCCL_NVLS_ENABLE=0", "the NVSwitch or its Fabric Manager may be misconfigured", []string{"NCCL_NVLS_ENABLE"}},
}

// IsOpen reports whether NCCL's settings, by name, leave the feature at its default.
func (w Workaround) IsOpen(settings map[string]string) bool {
	return !slices.ContainsFunc(w.controls, func(name string) bool { return settings[name] != "" })
}

// IsApplied reports whether NCCL's settings already turn the feature off.
func (w Workaround) IsApplied(settings map[string]string) bool {
	name, value, _ := strings.Cut(w.Variable, "=")
	return settings[name] == value
}
