//go:build sim && cgo && linux

package sim

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
)

// hostID identifies the node, like NCCL's getHostHash.
func (n NCCL) hostID() string {
	name, _ := os.Hostname() // without a name, only Host distinguishes nodes
	return cmp.Or(os.Getenv("NCCL_HOSTID"), n.HostID, name+"/"+n.Host)
}

// selectNetwork follows ncclNetInit: NCCL_NET overrides the requested name, and without either the first available
// network is used. The choice only affects the log: data always goes through the hub.
func (n NCCL) selectNetwork(requested string, device int) (string, error) {
	const libfabric = "Libfabric"
	available, provider := slices.Clone(n.Nets), "tcp"
	if available == nil {
		available = []string{"Socket"}
	}
	if n.EFA {
		available, provider = slices.Insert(available, 0, libfabric), cmp.Or(os.Getenv("FI_PROVIDER"), "efa")
	}
	if strings.EqualFold(os.Getenv("NCCL_NET_PLUGIN"), "none") {
		available = slices.DeleteFunc(available, func(name string) bool { return name == libfabric })
	}
	logInfo(device, "Simulated by gofsdp: the GPUs and networks in this log are not real")
	requested = cmp.Or(os.Getenv("NCCL_NET"), requested)
	for _, name := range available {
		if requested != "" && !strings.EqualFold(name, requested) {
			continue
		}
		if name == libfabric {
			logInfo(device, "NET/OFI Initializing aws-ofi-nccl (simulated)")
			logInfo(device, "NET/OFI Selected provider is %s, fabric is simulated (found 1 nics)", provider)
		}
		logInfo(device, "Using network %s", name)
		return name, nil
	}
	return "", deny(NCCLInvalidUsage, "Failed to initialize any NET plugin: %q was requested, and the simulated node has %q", requested, available)
}

// neighbors are a rank and its two peers in the communicator's ring.
type neighbors struct{ Prev, Self, Next hello }

// logChannels logs the rank's ring connections. Like NCCL, it logs a shared-memory connection at the sender only.
func (n neighbors) logChannels() {
	prev, self, next := n.Prev, n.Self, n.Next
	if prev.Host != self.Host {
		logInfo(self.Device, "Channel 00/0 : %d[%d] -> %d[%d] [receive] via NET/%s/0", prev.Rank, prev.Device, self.Rank, self.Device, self.Network)
	}
	if next.Host != self.Host {
		logInfo(self.Device, "Channel 00/0 : %d[%d] -> %d[%d] [send] via NET/%s/0", self.Rank, self.Device, next.Rank, next.Device, self.Network)
	} else if next.Rank != self.Rank {
		logInfo(self.Device, "Channel 00 : %d[%d] -> %d[%d] via SHM/direct/direct", self.Rank, self.Device, next.Rank, next.Device)
	}
}

// logInfo appends a line in NCCL's format to NCCL_DEBUG_FILE, if NCCL_DEBUG enables it. As in NCCL, a log that cannot
// be written is not an error.
func logInfo(device int, format string, args ...any) {
	if !slices.Contains([]string{"INFO", "ABORT", "TRACE"}, strings.ToUpper(os.Getenv("NCCL_DEBUG"))) {
		return
	}
	host, _ := os.Hostname()
	pid := strconv.Itoa(os.Getpid())
	path := strings.NewReplacer("%%", "%", "%h", host, "%p", pid).Replace(os.Getenv("NCCL_DEBUG_FILE"))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return
	}
	defer f.Close()
	fmt.Fprintf(f, "simulated-%s:%s:%s [%d] NCCL INFO %s\n", host, pid, pid, device, fmt.Sprintf(format, args...))
}
