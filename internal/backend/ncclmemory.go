package backend

import (
	"cmp"
	"math/bits"
	"os"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

// This file estimates the GPU memory of NCCL 2.29.7 under NCCL_RUNTIME_CONNECT=0, for the rank that needs
// the most. The paths are those of NCCL's src directory.

const (
	// ncclPage is the granularity of NCCL's allocations (ncclCuMemAlloc in include/alloc.h).
	ncclPage = 2 << 20
	// A connection has a FIFO for each protocol (computeBuffSizes in init.cc). These are LL's and LL128's together.
	ncclLowLatencyBytes = 5439488
	// ncclHeaderBytes precedes the FIFOs, and is all that the sender holds (transport/p2p.cc).
	ncclHeaderBytes = 4 << 10
	// The network proxy's buffer has this many chunks per channel, also on a single node (sharedNetBuffersInit in transport/net.cc).
	ncclProxyChunks  = 16
	ncclNVLinkChunk  = 512 << 10
	agreementBytes   = 64 << 10 // package nccl's scratch buffer per communicator
	ncclMaxChannels  = 64
	ncclTreeBranches = 3 // a parent and two children
)

// Over PCIe, NCCL uses 2 to 4 channels, and the estimates are upper bounds.
const (
	ncclPCIeBytes        = 16 * 9637888 // of a communicator
	ncclPCIeChannels     = 8
	ncclPCIePeerChannels = 2
	// Per channel and peer on the same node, with NCCL's default sizes.
	ncclPeerBytes = 12 << 20
	// Per channel, for all peers on other nodes together: 16 chunks of 128 KiB in each direction.
	ncclNetworkBytes = 4 << 20
)

// communicators returns the number that a rank has. On each mesh axis, one gathers and one reduces.
func communicators(mesh fsdp.Mesh) int { return 2 * len(connectedAxes(mesh)) }

func connectedAxes(mesh fsdp.Mesh) (axes []fsdp.Axis) {
	for _, axis := range []fsdp.Axis{fsdp.Across, fsdp.Within} {
		if mesh.Along(axis) > 1 {
			axes = append(axes, axis)
		}
	}
	return axes
}

// ncclOverhead lists NCCL's kernels and buffers. The simulator allocates none of its own.
func (c Choice) ncclOverhead(s config.Scaling, mesh fsdp.Mesh) []Overhead {
	buffers := c.ncclBuffers(s, mesh)
	if c.Kind != CUDA || buffers == nil {
		return buffers
	}
	return append([]Overhead{{Bytes: c.ncclKernelBytes(), Use: "NCCL's code and stacks"}}, buffers...)
}

// ncclKernelBytes is NCCL's machine code, and the stack that its largest kernel needs beyond CUDA's default,
// which the driver reserves for every resident thread. The sizes are cuobjdump's, for sm_80 and sm_90.
func (c Choice) ncclKernelBytes() int64 {
	const defaultStack, maxThreadsPerSM = 1024, 2048
	card := hardware.ForGPU("")
	if devices := c.GPUs.Report.Devices; len(devices) > 0 {
		d := devices[0]
		card = hardware.ForGPUs(hardware.GPUs{Name: d.Name, Major: d.Major, Minor: d.Minor, SMs: d.SMs})
	}
	code, stack := int64(42<<20), int64(1512)
	if card.GPUMajor >= 9 {
		code, stack = 93<<20, 1968
	}
	return code + wholePages((stack-defaultStack)*maxThreadsPerSM*int64(card.SMs))
}

func (c Choice) ncclBuffers(s config.Scaling, mesh fsdp.Mesh) []Overhead {
	rows := c.ncclBuffersOnNodes(s, mesh)
	// If this machine has a GPU for every rank, all nodes may run here. NCCL then sees a single one.
	if s.Nodes > 1 && c.GPUs.profile == nil && len(c.GPUs.Report.Devices) >= s.Workers {
		s.Nodes = 1
		if here := c.ncclBuffersOnNodes(s, mesh); sum(here) > sum(rows) {
			return here
		}
	}
	return rows
}

// ncclBuffersOnNodes is ncclBuffers if each node is a machine.
func (c Choice) ncclBuffersOnNodes(s config.Scaling, mesh fsdp.Mesh) []Overhead {
	comms := communicators(mesh)
	if comms == 0 {
		return nil
	}
	collectives := Overhead{int64(comms) * agreementBytes, text.Count(comms, "NCCL communicator"), c.Kind == Sim}
	if c.Kind != CUDA {
		return []Overhead{collectives}
	}
	// Compressed gradients use point-to-point connections on each mesh axis's reduce communicator. A pipeline
	// connects all ranks of its ring, because logits and expert loads return by all-to-all.
	pipeline := s.Sharding.Strategy == string(fsdp.Pipeline)
	compressed := cmp.Or(s.Sharding.Compress.Gradients, "none") != "none"
	peers := Overhead{Use: "NCCL buffers for all-to-all"}
	if pipeline {
		peers.Use = "NCCL buffers for shifts and all-to-all"
	}
	// NVLink bridges may connect a row of the mesh, but not the whole node.
	row := min(mesh.Along(fsdp.Within), ranksPerNode(s))
	if len(c.GPUs.Report.Devices) == 0 && c.GPUs.profile == nil || !c.usesNVLink(row) {
		collectives.Bytes += int64(comms) * ncclPCIeBytes
		if pipeline || compressed {
			peers.Bytes = c.pciePeerBytes(s, mesh, pipeline)
		}
	} else {
		if ranksPerNode(s) > 1 {
			collectives.Use += " over NVLink"
		}
		collectives.Use += c.describeVariables()
		for _, axis := range connectedAxes(mesh) {
			comm := c.nvlinkComm(s, mesh, axis)
			collectives.Bytes += 2 * comm.collectiveBytes()
			if compressed || pipeline && axis == fsdp.Within {
				peers.Bytes += comm.peerBytes()
			}
		}
	}
	if peers.Bytes == 0 {
		return []Overhead{collectives}
	}
	return []Overhead{collectives, peers}
}

// pciePeerBytes estimates the point-to-point connections of GPUs that are not known to have NVLink.
func (c Choice) pciePeerBytes(s config.Scaling, mesh fsdp.Mesh, pipeline bool) int64 {
	// An L4 has neither peer access nor GPUDirect RDMA, so NCCL keeps these buffers in host memory (transport/shm.cc).
	if c.gpuName() == "NVIDIA L4" {
		return 0
	}
	perNode, within := ranksPerNode(s), mesh.Along(fsdp.Within)
	channels, total := int64(ncclPCIePeerChannels), int64(ncclPCIeChannels)
	mayHaveNVLink := len(c.GPUs.Report.Devices) == 0 && !pipeline // a pipeline is for slow links
	if mayHaveNVLink {
		channels, total = 32, 32
	}
	bytes := channels * int64(min(within, perNode)-1) * ncclPeerBytes
	if within > perNode || !pipeline && mesh.Along(fsdp.Across) > 1 {
		bytes += total * ncclNetworkBytes
	}
	return bytes
}

// nvlinkComm is a communicator on nodes with NVLink, which are assumed to have GPUDirect RDMA too.
type nvlinkComm struct {
	nodes, local           int64 // the nodes that it spans, and its ranks on each
	channels, nvlsChannels int64
	// Bytes: the Simple protocol's FIFO, and the chunks of the network proxy and of NVLS.
	fifo, proxyChunk, nvlsChunk int64
}

// nvlinkComm describes the communicators of a mesh axis.
func (c Choice) nvlinkComm(s config.Scaling, mesh fsdp.Mesh, axis fsdp.Axis) nvlinkComm {
	size, row := mesh.Along(axis), mesh.Along(fsdp.Within)
	local := min(row, ranksPerNode(s))
	if axis == fsdp.Across {
		local = min(max(ranksPerNode(s)/row, 1), size)
	}
	comm := nvlinkComm{
		nodes: int64((size + local - 1) / local), local: int64(local),
		fifo: 4 << 20, proxyChunk: 128 << 10, nvlsChunk: 128 << 10,
	}
	if c.hasEFAPlugin() { // platform-aws.cpp of aws-ofi-nccl, for the P instance types
		comm.fifo = 8 << 20
		comm.proxyChunk, comm.nvlsChunk = 512<<10, 512<<10
	}
	comm.fifo = c.ncclSetting("NCCL_BUFFSIZE", comm.fifo)
	comm.nvlsChunk = c.ncclSetting("NCCL_NVLS_CHUNKSIZE", comm.nvlsChunk)
	comm.proxyChunk = c.ncclSetting("NCCL_P2P_NET_CHUNKSIZE", comm.proxyChunk)
	if comm.nodes == 1 {
		comm.proxyChunk = ncclNVLinkChunk
	}

	// The search fills a GPU's links with rings, and doubles those twice (graph/search.cc, graph/connect.cc).
	// Between nodes, the adapters limit their number.
	major := c.major()
	comm.channels = min(2*int64(hardware.NVLinks(c.gpuName(), major)), 24)
	switch {
	case local == 1:
		comm.channels = 8
	case major >= 10:
		comm.channels = 32
	case comm.nodes > 1:
		comm.channels = min(comm.channels, 16)
	}
	comm.channels = min(comm.channels, c.ncclSetting("NCCL_MAX_NCHANNELS", ncclMaxChannels), c.ncclSetting("NCCL_MAX_CTAS", ncclMaxChannels))
	comm.channels = min(max(comm.channels, c.ncclSetting("NCCL_MIN_NCHANNELS", 1), c.ncclSetting("NCCL_MIN_CTAS", 1)), ncclMaxChannels)

	// NVLS needs Hopper and an NVSwitch, which a bridged card lacks (ncclNvlsInit in transport/nvls.cc).
	bridged := strings.Contains(c.gpuName(), "PCIe") || strings.HasSuffix(c.gpuName(), " NVL")
	switch {
	case major < 9 || local == 1 || bridged || c.getenv("NCCL_NVLS_ENABLE") == "0":
	case major == 9:
		comm.nvlsChannels = 16
	case comm.nodes == 1:
		comm.nvlsChannels = 24
	default:
		comm.nvlsChannels = 32
	}
	if comm.nvlsChannels > 0 {
		comm.nvlsChannels = min(max(comm.nvlsChannels, c.ncclSetting("NCCL_MIN_CTAS", 1)), ncclMaxChannels)
	}
	return comm
}

// getenv returns a variable of the ranks' environment, which is not this process's if they run on other machines.
func (c Choice) getenv(name string) (value string) {
	if p := c.GPUs.profile; p == nil || p.Standalone {
		return os.Getenv(name)
	}
	for _, entry := range c.variables {
		if given, ok := strings.CutPrefix(entry, name+"="); ok {
			value = given
		}
	}
	return value
}

// sizeVariables change the estimate over NVLink.
var sizeVariables = []string{
	"NCCL_BUFFSIZE", "NCCL_MAX_CTAS", "NCCL_MAX_NCHANNELS", "NCCL_MIN_CTAS", "NCCL_MIN_NCHANNELS",
	"NCCL_NVLS_CHUNKSIZE", "NCCL_NVLS_ENABLE", "NCCL_P2P_NET_CHUNKSIZE",
}

// IgnoredVariables names those of this process's variables that would change the estimate if the ranks had them.
func (c Choice) IgnoredVariables() (names []string) {
	if c.GPUs == nil || c.GPUs.profile == nil || c.GPUs.profile.Link != hardware.NVLink {
		return nil
	}
	for _, name := range sizeVariables {
		if os.Getenv(name) != "" && c.getenv(name) == "" {
			names = append(names, name)
		}
	}
	return names
}

// describeVariables lists what makes the estimate differ from that of NCCL's defaults, each after a comma.
func (c Choice) describeVariables() (list string) {
	if c.hasEFAPlugin() {
		list = ", with AWS's plugin"
	}
	for _, name := range sizeVariables {
		if value := c.getenv(name); value != "" {
			list += text.Safef(", with %s=%s", name, value)
		}
	}
	return list
}

// ncclSetting returns the positive number in one of sizeVariables, or else fallback.
func (c Choice) ncclSetting(name string, fallback int64) int64 {
	if n, err := strconv.ParseInt(c.getenv(name), 0, 32); err == nil && n > 0 {
		return n
	}
	return fallback
}

func wholePages(bytes int64) int64 { return (bytes + ncclPage - 1) / ncclPage * ncclPage }

// receiverBytes is a connection's FIFOs. Over the network, the sender has its own.
func (c nvlinkComm) receiverBytes() int64 {
	return wholePages(ncclHeaderBytes + ncclLowLatencyBytes + c.fifo)
}

// neighborBytes is the two ends with which a rank sends to and receives from a GPU of its node, on one channel.
// On A100s, the sender holds the Simple FIFO, which gives the same sum.
func (c nvlinkComm) neighborBytes() int64 { return ncclPage + c.receiverBytes() }

// peerChannels is the number of point-to-point channels (ncclTopoComputeP2pChannels in graph/paths.cc).
func (c nvlinkComm) peerChannels() int64 { return 1 << bits.Len64(uint64(c.channels-1)) }

// proxyBytes is one buffer of the network proxy.
func (c nvlinkComm) proxyBytes() int64 {
	return wholePages(c.peerChannels() * ncclProxyChunks * c.proxyChunk)
}

// collectiveBytes is what the communicator allocates when it is created.
func (c nvlinkComm) collectiveBytes() int64 {
	// Within a node, the tree is a chain along the ring, which adds the ring's other direction (ncclTopoPreset in graph/connect.cc).
	bytes := c.channels * min(c.local-1, 2) * c.neighborBytes()
	// Each channel has three small tables, and the communicator two (initChannel in channel.cc, devCommSetup in init.cc).
	bytes += (3*c.peerChannels() + 2) * ncclPage
	bytes += c.proxyBytes()
	if c.nvlsChannels > 0 { // per channel and GPU, two FIFOs of 8 chunks; a table per channel; the credits
		bytes += wholePages(c.nvlsChannels*c.local*2*8*c.nvlsChunk) + (c.nvlsChannels+1)*ncclPage
	}
	if c.nodes == 1 {
		return bytes
	}
	remote := 2 * c.receiverBytes()
	if c.local == 1 { // PAT connects the ranks at each power of two, in both directions (transport/generic.cc)
		return bytes + c.channels*min(c.nodes-1, 2*int64(bits.Len64(uint64(c.nodes-1))))*remote
	}
	bytes += (c.local - 1) * c.proxyBytes() // with PXN, a GPU also sends for each other GPU of its node
	bytes += (c.channels + c.local - 1) / c.local * (1 + min(c.nodes-1, ncclTreeBranches)) * remote
	return bytes + c.nvlsChannels*min(c.nodes-1, ncclTreeBranches)*remote
}

// peerBytes is what the first all-to-all adds. A peer gets two channels per link, up to the communicator's
// total (graph/paths.cc). That is an upper bound without an NVSwitch, and across nodes.
func (c nvlinkComm) peerBytes() int64 {
	bytes := c.peerChannels() * (c.local - 1) * c.neighborBytes()
	if c.nodes > 1 {
		bytes += c.proxyBytes() // to receive
	}
	return bytes
}
