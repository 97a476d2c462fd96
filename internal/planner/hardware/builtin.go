package hardware

import (
	"slices"
	"strings"
)

func assumed(value float64) Rate { return Rate{Value: value} }

// Names lists the built-in profiles of whole nodes.
func Names() []string {
	names := []string{CPU}
	for _, i := range instances {
		names = append(names, i.Name)
	}
	slices.Sort(names)
	return names
}

// listBuiltin lists all built-in profiles, for an error.
func listBuiltin() string {
	var names []string
	for _, g := range cards {
		names = append(names, g.profileName())
	}
	slices.Sort(names)
	return strings.Join(Names(), ", ") + "; or a card: " + strings.Join(names, ", ")
}

func builtin(name string) (Profile, bool) {
	if i, ok := LookupInstance(name); ok {
		return i.Profile(), true
	}
	if p, ok := cardProfile(name); ok {
		return p, true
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
