package doctor

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

const networkGroup = "network"

// hasEFA reports whether the machine has an AWS Elastic Fabric Adapter.
func (r *Report) hasEFA() bool {
	return slices.ContainsFunc(r.Network.Adapters, func(a Adapter) bool { return a.EFA })
}

// checkNetwork checks the adapters and libraries that NCCL uses between nodes. A single-node run needs none of them, so
// these checks block only if the run requires EFA.
func (r *Report) checkNetwork() {
	n := r.Network
	required := r.Needs.EFA
	expected := required || r.setting("FI_PROVIDER") == "efa" // the container is configured for EFA
	for _, a := range n.Adapters {
		kind := "not EFA"
		if a.EFA {
			kind = "EFA"
		}
		c := r.add(networkGroup, a.Name, OK, fmt.Sprintf("%s (%s), port %s", kind, a.PCI, strings.ToLower(a.State)), "")
		if a.EFA && a.State != "ACTIVE" {
			c.Verdict, c.Remedy = Remedy, "the port is not active; check that the instance and its security group are set up for EFA"
		}
	}
	switch {
	case !r.hasEFA():
		c := r.add(networkGroup, "EFA", Missing, "no device", "")
		if expected {
			source := "FI_PROVIDER"
			if required {
				source = r.Needs.By
			}
			c.Remedy, c.Blocks = source+" requires EFA; request vpc.amazonaws.com/efa: 1 for the pod, on an instance with EFA", required
		}
	case len(n.Verbs) == 0:
		remedies := r.containerRemedies("use docker run --device /dev/infiniband/uverbs0", "request vpc.amazonaws.com/efa: 1 in Kubernetes")
		c := r.add(networkGroup, "EFA", Remedy, "no device file /dev/infiniband/uverbs*",
			"the host has EFA but the container cannot access it"+text.Remedies(remedies...))
		c.Blocks = required
	default:
		r.add(networkGroup, "EFA", OK, "device files "+strings.Join(n.Verbs, ", "), "")
	}
	r.checkLibfabric(expected)
	r.checkPlugins()
	if n.Installer != "" {
		r.add(networkGroup, "EFA installer", OK, n.Installer, "")
	}
}

// checkLibfabric checks that fi_info lists an EFA provider with reliable datagram (RDM) endpoints. RDM does not imply
// GPUDirect RDMA, so the report makes no claim about that.
func (r *Report) checkLibfabric(expected bool) {
	f := r.Network.FabricInfo
	relevant := expected || r.hasEFA()
	const name = "libfabric"
	if f.Path == "" {
		c := r.add(networkGroup, name, Missing, "no fi_info", "")
		if relevant {
			c.Remedy = "the EFA installer puts fi_info in " + efaBin + "; it lists the providers available to aws-ofi-nccl"
		}
		return
	}
	// Report one line per provider and fabric, listing its endpoint types.
	var names []string
	types := map[string][]string{}
	reliable := false
	for _, e := range f.Endpoints {
		name := e.Provider + " " + e.Fabric
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
		if !slices.Contains(types[name], e.Type) {
			types[name] = append(types[name], e.Type)
		}
		reliable = reliable || e.Provider == "efa" && e.Type == "FI_EP_RDM"
	}
	for _, key := range names {
		provider, fabric, _ := strings.Cut(key, " ")
		r.add(networkGroup, name, OK, fmt.Sprintf("provider %s, fabric %s, %s", provider, fabric, strings.Join(types[key], ", ")), "")
	}
	if f.Problem == "" && reliable {
		return
	}
	found := f.Problem
	if found == "" {
		found = "no provider efa of type FI_EP_RDM"
	}
	c := r.add(networkGroup, name, Missing, found, "")
	if relevant {
		c.Remedy = "aws-ofi-nccl needs this provider; check the EFA lines above and the FI_* variables"
		c.Blocks = r.Needs.EFA // the NCCL plugin would get the same answer from libfabric as fi_info did
	}
}

// checkPlugins checks NCCL's network plugins. An installed plugin that NCCL would not load is assumed to be a mistake.
func (r *Report) checkPlugins() {
	const name = "NCCL's plugin"
	if len(r.Network.Plugins) == 0 {
		c := r.add(networkGroup, name, Missing, "none", "")
		if r.hasEFA() || r.Needs.EFA {
			c.Remedy = "without aws-ofi-nccl, NCCL falls back to TCP" + text.Remedies("run the EFA installer", "set NCCL_NET_PLUGIN to the plugin's path")
			c.Blocks = r.Needs.EFA
		}
		return
	}
	loadable := false
	for _, p := range r.Network.Plugins {
		found := p.Path
		if p.Version != "" {
			found = "aws-ofi-nccl " + p.Version + ", " + found
		}
		if !p.Found {
			found += ", which NCCL will not load"
		}
		loadable = loadable || p.Found
		r.add(networkGroup, name, OK, found, "")
	}
	if requested := len(wantedPlugins(r.setting("NCCL_NET_PLUGIN"))) > 0; !loadable && (requested || r.Needs.EFA) {
		c := &r.Checks[len(r.Checks)-1]
		c.Verdict, c.Blocks = Remedy, r.Needs.EFA
		c.Remedy = "without the plugin, NCCL falls back to TCP" + text.Remedies("add its directory to LD_LIBRARY_PATH", "set NCCL_NET_PLUGIN to its path")
	}
}

// checkSettings lists the NCCL, libfabric and CUDA variables, and flags values that are wrong for this machine.
func (r *Report) checkSettings() {
	for _, x := range r.Settings {
		found := x.Value
		if x.From != fromEnvironment {
			found += " (" + x.From + ")"
		}
		if x.Over != "" {
			found += ", overriding the value in " + x.Over
		}
		c := r.add("settings", x.Name, OK, found, "")
		if c.Remedy = r.advice(x.Name, x.Value); c.Remedy != "" {
			c.Verdict = Remedy
		}
	}
}

// advice returns the problem with a variable's value on this machine and its fix, or "" if there is none.
func (r *Report) advice(name, value string) string {
	lower := strings.ToLower(value)
	switch {
	case name == "NCCL_NET_PLUGIN" && lower == "none" && r.hasEFA():
		return "this disables the plugin, so NCCL uses TCP although EFA is available; unset it"
	case name == "NCCL_NET" && lower == "socket" && r.hasEFA():
		return "this makes NCCL use TCP although EFA is available; unset it"
	case name == "FI_PROVIDER" && lower != "efa" && r.hasEFA():
		return "this may keep libfabric from using EFA; set it to efa"
	case name == "NVIDIA_DRIVER_CAPABILITIES" && lower != "all" && !slices.Contains(strings.Split(lower, ","), "compute"):
		return "with this value the container runtime does not mount libcuda; add compute"
	case name == "NCCL_SOCKET_IFNAME" && len(r.Network.Interfaces) > 0 && !matchesInterface(value, r.Network.Interfaces):
		return "this matches none of the interfaces (" + strings.Join(r.Network.Interfaces, ", ") + "), so NCCL will fail to start"
	}
	return ""
}

// matchesInterface reports whether an NCCL_SOCKET_IFNAME value selects any of the interfaces. The value lists name
// prefixes, or exact names after "="; a leading "^" excludes the listed interfaces instead.
func matchesInterface(value string, interfaces []string) bool {
	value, exclude := strings.CutPrefix(value, "^")
	value, exact := strings.CutPrefix(value, "=")
	listed := func(name string) bool {
		return slices.ContainsFunc(strings.Split(value, ","), func(x string) bool {
			return x != "" && (name == x || !exact && strings.HasPrefix(name, x))
		})
	}
	return slices.ContainsFunc(interfaces, func(name string) bool { return listed(name) != exclude })
}
