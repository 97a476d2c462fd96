package backend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/cpu"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/nccl"
)

// SharesMemory reports whether CPU ranks of one node communicate through shared
// memory under a value of scaling.transport.
func SharesMemory(transport string) bool { return transport != "tcp" && runtime.GOOS == "linux" }

func worldOf(s config.Scaling, start launcher.Start, groups [][]int) collective.World {
	w := collective.World{Ranks: start.World, Sharing: 1, Groups: groups}
	if SharesMemory(s.Transport) {
		w.Sharing = start.LocalRanks
	}
	return w
}

// NodeFiles creates the shared-memory files that an agent passes to its ranks. They
// are also created for device auto, which only the ranks can resolve.
func NodeFiles(s config.Scaling, first launcher.Start, groups [][]int) ([]*os.File, error) {
	if s.Device == CUDA || s.Device == Sim {
		return nil, nil
	}
	return worldOf(s, first, groups).NodeFiles(first.Rank)
}

// HostRanks returns the number of ranks on this rank's machine, and its index among
// them. Nodes with the same address share a machine.
func HostRanks(start launcher.Start) (index, count int) {
	for r, host := range start.Hosts {
		if r == start.Rank {
			index = count
		}
		if host == start.Hosts[start.Rank] {
			count++
		}
	}
	return index, count
}

// RankOptions describe one rank of a run.
type RankOptions struct {
	Scaling config.Scaling
	Start   launcher.Start
	Groups  [][]int       // the ranks of each communicator
	Ordinal int           // of the rank's GPU
	Timeout time.Duration // of a collective
}

// Rank is a rank's open device and, after Connect, its communicators.
type Rank struct {
	Device device.Device
	Comms  []collective.Comm // by group; nil for groups that the rank is not in

	options RankOptions
	gpus    *GPUs
	node    *collective.Node // shared memory; nil on a GPU
	groups  interface {
		Abort(reason error)
		ExtendTimeouts()
		Close() error
	}
	// ncclMemory is nil until a GPU rank has connected.
	ncclMemory *memoryMeter
	// bindCores, if set, runs in Connect: until then, a node's first rank prepares the data on all cores.
	bindCores func() (bool, error)
}

// Ordinal returns the index of the rank's GPU among those that the process sees.
func (r *Rank) Ordinal() int { return r.options.Ordinal }

// minProcs is the least GOMAXPROCS of a rank. A stream that waits for a peer holds a
// P until the runtime notices, which must not stall other streams or heartbeats.
const minProcs = 8

// OpenRank opens the device of a rank that an agent started.
func (c Choice) OpenRank(o RankOptions) (r *Rank, err error) {
	r = &Rank{options: o, gpus: c.GPUs}
	index, count := HostRanks(o.Start)
	s := o.Scaling
	s.Threads = cmp.Or(threadsPerRank(s, count), runtime.GOMAXPROCS(0))
	runtime.GOMAXPROCS(max(runtime.GOMAXPROCS(0), minProcs))
	files := make([]*os.File, len(o.Start.Files))
	for i, fd := range o.Start.Files {
		files[i] = os.NewFile(uintptr(fd), fmt.Sprintf("shared file %d", i))
	}
	if c.GPUs != nil {
		for _, f := range files {
			f.Close()
		}
		r.Device, err = c.GPUs.Device(s, o.Ordinal)
		return r, err
	}
	if s.BindCores && count == o.Start.LocalRanks {
		r.bindCores = func() (bool, error) { return cpu.Bind(index, count, s.Threads) }
	}
	if r.node, err = worldOf(s, o.Start, o.Groups).OpenNode(o.Start.Rank, files, o.Timeout); err != nil {
		return nil, err
	}
	if r.Device, err = OpenCPU(r.node.Window, s); err != nil {
		return nil, errors.Join(err, r.node.Close())
	}
	return r, nil
}

const (
	// tcpConnections per pair of ranks: a single one seldom fills a fast link.
	tcpConnections = 2
	// minNCCLInit is the least time that NCCL gets to create a communicator.
	minNCCLInit = 2 * time.Minute
)

// Exchanger all-gathers a small value over the control plane, like launcher.Client.
type Exchanger interface {
	Exchange(ctx context.Context, key string, value []byte) ([][]byte, error)
}

// SetGroups replaces RankOptions.Groups before Connect. Only a GPU rank's groups may
// change: shared memory is laid out for them when the rank opens.
func (r *Rank) SetGroups(groups [][]int) { r.options.Groups = groups }

// Connect creates the rank's communicators. All ranks must call it.
func (r *Rank) Connect(ctx context.Context, x Exchanger) error {
	if r.bindCores != nil {
		if _, err := r.bindCores(); err != nil {
			return err
		}
	}
	o, start := r.options, r.options.Start
	name := fmt.Sprintf("run %s, attempt %d", start.Run, start.Attempt)
	exchange := func(ctx context.Context, value []byte) ([][]byte, error) { return x.Exchange(ctx, "rendezvous", value) }
	if r.gpus == nil {
		g, err := collective.Connect(ctx, worldOf(o.Scaling, start, o.Groups), start.Rank, r.node, collective.ConnectSettings{
			Run: name, Host: start.Hosts[start.Rank], Secret: start.Key("collective"),
			Deadline: o.Timeout, Connections: tcpConnections, Device: r.Device, Exchange: exchange,
		})
		if err == nil {
			r.groups, r.Comms = g, g.Comms
		}
		return err
	}
	if start.World == 1 {
		return nil // one GPU needs no NCCL
	}
	library, err := r.gpus.NCCL()
	if err != nil {
		return exit.User(err)
	}
	meter := &memoryMeter{device: r.Device}
	var g *nccl.Groups
	err = meter.measure(func() (err error) {
		g, err = library.Connect(ctx, o.Groups, start.Rank, nccl.ConnectSettings{
			Settings: o.Scaling.NCCL.On(start.Nodes), Run: name, Deadline: o.Timeout, JoinWithin: max(o.Timeout, minNCCLInit),
			Device: r.Device.(nccl.Device), Exchange: exchange,
		})
		return err
	})
	if err != nil {
		return err
	}
	r.groups, r.ncclMemory = g, meter
	r.Comms = meter.wrap(g.Comms, cuda.Workspace(r.gpus.Report.Devices[o.Ordinal].Major))
	return nil
}

// NCCLMemory returns the GPU memory that the rank's communicators have taken so far, and whether that is known.
func (r *Rank) NCCLMemory() (bytes int64, known bool) {
	if r.ncclMemory == nil || r.ncclMemory.failed.Load() {
		return 0, false
	}
	return max(r.ncclMemory.bytes.Load(), 0), true
}

// Abort fails the rank's collectives, so that no peer keeps waiting for it. It must
// not run concurrently with Connect.
func (r *Rank) Abort(reason error) {
	if r.groups != nil {
		r.groups.Abort(reason)
	}
}

// ExtendTimeouts restarts the timeouts of the rank's collectives. It must not run concurrently with Connect.
func (r *Rank) ExtendTimeouts() {
	if r.groups != nil {
		r.groups.ExtendTimeouts()
	}
}

// Close releases the communicators, the device and the shared memory.
func (r *Rank) Close() (err error) {
	if r.groups != nil {
		err = r.groups.Close()
	}
	err = errors.Join(err, r.Device.Close())
	if r.node != nil {
		err = errors.Join(err, r.node.Close())
	}
	return err
}
