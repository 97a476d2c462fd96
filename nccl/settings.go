package nccl

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/nvlibs"
)

// Settings are the NCCL options of a run's configuration.
type Settings struct {
	Require string `yaml:"require" default:"any" enum:"any,efa,auto" help:"Network that NCCL must use between nodes. With efa, the run fails before step 1 unless NCCL's logs show EFA (AWS Elastic Fabric Adapter). With any, NCCL chooses and may fall back to TCP. auto is efa on GPUs and any on CPUs, where efa is an error. Ignored on a single node."`
}

// On returns the settings for GPU ranks on the given number of nodes, with auto resolved. A single node requires
// no network.
func (s Settings) On(nodes int) Settings {
	switch {
	case nodes == 1:
		s.Require = "any"
	case s.Require == "auto":
		s.Require = efa
	}
	return s
}

const (
	efa       = "efa"       // the value of Settings.Require, and the name of the libfabric provider
	libfabric = "Libfabric" // NCCL's name for the aws-ofi-nccl plugin
)

// isLibfabric reports whether an NCCL network name denotes aws-ofi-nccl, which also accepts two aliases.
func isLibfabric(name string) bool { return equalsAny(name, libfabric, "AWS Libfabric", "OFI") }

// equalsAny reports whether value is one of names, ignoring case as NCCL does.
func equalsAny(value string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(value, name) })
}

// network returns the name of the required NCCL network, or "" if NCCL may choose.
func (s Settings) network() string {
	if s.Require == efa {
		return libfabric
	}
	return ""
}

// kernelRelease is a variable for tests.
var kernelRelease = nvlibs.KernelRelease

// RankEnvironment returns the NAME=value entries to append to inherited when starting a rank's process. Setting
// them later would race with the threads of C libraries. Call it on the rank's host, whose driver it considers.
//
// NCCL logs to one file per rank in logDir, because its standard output loses lines when a Go process exits. The
// directory must exist. If logDir is "", logging is not configured.
//
// Inherited values are kept, unless they would bypass the required network or hide the log lines that Verify
// needs. There is one warning for each overridden value, with the same text on every rank.
func (s Settings) RankEnvironment(logDir string, rank int, inherited []string) (variables, warnings []string) {
	current := map[string]string{}
	for _, entry := range inherited {
		name, value, _ := strings.Cut(entry, "=")
		current[name] = value
	}
	set := func(name, value string, conflicts bool) {
		old, exists := current[name]
		if exists && (!conflicts || s.Require != efa) {
			return
		}
		variables = append(variables, name+"="+value)
		if old != "" && old != value {
			warnings = append(warnings, fmt.Sprintf("scaling.nccl.require: efa overrides %s=%q from the environment", name, old))
		}
	}
	if logDir != "" {
		set("NCCL_DEBUG", "INFO", !equalsAny(current["NCCL_DEBUG"], "INFO", "ABORT", "TRACE"))
		subsystems := withInit(current["NCCL_DEBUG_SUBSYS"])
		set("NCCL_DEBUG_SUBSYS", subsystems, subsystems != current["NCCL_DEBUG_SUBSYS"])
		// NCCL expands %h to the host name, %p to the process ID and %% to %.
		set("NCCL_DEBUG_FILE", filepath.Join(strings.ReplaceAll(logDir, "%", "%%"), logPrefix(rank)+"%h.%p.log"), true)
	}
	// A GPU uses several communicators at once, and their kernels block while they wait for peers. Starting them in
	// host order, which is the same on all ranks, prevents deadlock.
	set("NCCL_LAUNCH_ORDER_IMPLICIT", "1", false)
	// Connect every algorithm during initialization. Otherwise step 1 allocates and registers buffers while other
	// communicators' kernels are waiting, and the log shows no connection before then.
	set("NCCL_RUNTIME_CONNECT", "0", current["NCCL_RUNTIME_CONNECT"] != "0")
	// Enlarge the threads' stacks during initialization. Otherwise the driver does so at the first launch of each larger
	// kernel, which can hang beside a running collective.
	set("NCCL_SET_STACK_SIZE", "1", false)
	// Keep the network plugin loaded. NCCL 2.29 forgets NCCL_NET_PLUGIN when the last communicator closes.
	set("NCCL_NET_PLUGIN_REF_COUNT", "1", false)
	// A rank has more streams than the default 8 hardware queues, and streams that share a queue may serialize.
	set("CUDA_DEVICE_MAX_CONNECTIONS", "32", false)
	// Before R580, NCCL's cuMem host buffers can fail on GPUs without peer access, such as L4s (NCCL issue 1838).
	// NCCL then uses /dev/shm.
	if nvlibs.ReleaseBefore(kernelRelease(), 580) {
		set("NCCL_CUMEM_HOST_ENABLE", "0", false)
	}
	if s.Require == efa {
		// NCCL_NET takes precedence over ncclConfig_t.netName, and the environment over nccl.conf.
		set("NCCL_NET", libfabric, !isLibfabric(current["NCCL_NET"]))
		set("FI_PROVIDER", efa, current["FI_PROVIDER"] != efa)
		if plugin, exists := current["NCCL_NET_PLUGIN"]; exists {
			set("NCCL_NET_PLUGIN", "ofi", equalsAny(plugin, "none", ""))
		}
	}
	return variables, warnings
}

// withInit returns a value of NCCL_DEBUG_SUBSYS that enables INIT, the subsystem of every line that ReadTransport
// parses. A leading ^ makes the value a list of exclusions.
func withInit(subsystems string) string {
	list, excludes := strings.CutPrefix(subsystems, "^")
	listed := slices.ContainsFunc(strings.Split(list, ","), func(name string) bool { return equalsAny(name, "INIT", "ALL") })
	switch {
	case listed != excludes:
		return subsystems
	case excludes || list == "":
		return "INIT,BOOTSTRAP,ENV,NET,GRAPH,SHM,P2P"
	}
	return subsystems + ",INIT"
}

// logPrefix is the start of the name of a rank's log file.
func logPrefix(rank int) string { return fmt.Sprintf("nccl.rank-%04d.", rank) }
