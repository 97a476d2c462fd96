package cluster

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/launcher"
)

// probeSize scales the measurements to a kind of device.
type probeSize struct {
	edge     int           // of a square GEMM
	bytes    int64         // of a copy or collective; at least two fp32 matrices
	duration time.Duration // minimum, long enough for a GPU to reach its power limit
}

var probeSizes = map[string]probeSize{
	backend.CUDA: {4096, 128 << 20, time.Second},
	backend.CPU:  {1024, 64 << 20, 200 * time.Millisecond},
	backend.Sim:  {128, 1 << 20, 20 * time.Millisecond},
}

// measureRates opens the rank's device and communicators, and measures a profile. The shifts part
// measures only the shift around all ranks.
func (r *rank) measureRates() (s sample, err error) {
	start, kind := r.start, r.Scaling.Device
	gpus, err := backend.Find(kind, backend.Slot{
		Ranks: start.LocalRanks, Ordinal: start.LocalRank, Node: start.Node, Host: start.Hosts[start.Rank],
	})
	if err != nil {
		return s, err
	}
	if why := gpus.Describe(start.LocalRank, start.LocalRanks, true).Lacks; why != "" {
		return s, exit.User(errors.New(why))
	}
	b, err := gpus.For(kind).OpenRank(backend.RankOptions{
		Scaling: r.Scaling, Start: start, Groups: probeGroups(start), Ordinal: start.LocalRank, Timeout: collectiveTimeout,
	})
	if err != nil {
		return s, err
	}
	defer func() {
		if err != nil {
			b.Abort(err)
			err = gpus.For(kind).Classify(r.client.Context(), err)
		}
		err = errors.Join(err, b.Close())
	}()
	if err := b.Connect(r.client.Context(), r.client); err != nil {
		return s, err
	}
	info, profile := b.Device.Info(), hardware.ForCPU()
	switch {
	case gpus != nil:
		profile = gpus.For(kind).Profile(config.Scaling{Workers: start.LocalRanks})
		profile.GPUs = start.LocalRanks
		if s.Transport, err = r.ncclTransport(); err != nil {
			return s, err
		}
	case start.Nodes == 1 && backend.SharesMemory(r.Scaling.Transport):
		s.Transport = "shm"
	default:
		s.Transport = tcpNetwork
	}
	profile.Name, profile.Memory = fmt.Sprintf("%v %s over %s", meshOf(start), info.Name, s.Transport), info.Memory
	p, ring := &probe{rank: r, probeSize: probeSizes[kind], dev: b.Device, stream: b.Device.NewStream("probe")}, b.Comms[len(b.Comms)-1]
	if r.Program == shiftsProgram {
		bandwidth, _ := p.measureShift(ring, p.alloc(device.Shared))
		s.ShiftBandwidth = bandwidth.Value
		return s, p.err
	}
	s.Profile = &profile
	p.measureDevice(&profile)
	comms := meshOf(start).Comms(b.Comms)
	within := p.measureLink(comms.Gather[fsdp.Within], 1, gpus != nil, &profile.IntraNode, &profile.IntraNodeLatency)
	across := p.measureLink(comms.Gather[fsdp.Across], start.LocalRanks, false, &profile.InterNode, &profile.InterNodeLatency)
	if gpus != nil && within.comm != nil && across.comm != nil {
		profile.Contention = p.measureContention(within, across)
	}
	if start.LocalRanks > 1 {
		profile.IntraNodeShift, profile.IntraNodeShiftLatency = p.measureShift(within.comm, within.buffer)
	}
	if start.Nodes > 1 {
		profile.InterNodeShift, profile.InterNodeShiftLatency = p.measureShift(ring, across.buffer)
	}
	return s, p.err
}

// probeGroups returns the mesh's process groups, followed on several nodes by the ring of all ranks.
func probeGroups(start launcher.Start) [][]int {
	mesh := meshOf(start)
	if start.Nodes == 1 {
		return mesh.Groups()
	}
	return append(mesh.Groups(), fsdp.Mesh{Across: 1, Within: mesh.Size()}.Groups()[0])
}

// probe times operations on all ranks at once, so that they compete for links, memory
// and power as in training. After an error it does nothing.
type probe struct {
	*rank
	probeSize
	dev    device.Device
	stream device.Stream
	err    error
}

// alloc returns a buffer that lasts until the device is closed.
func (p *probe) alloc(in device.Memory) (b device.Buffer) {
	if p.err == nil {
		b, p.err = p.dev.Alloc(p.bytes, in)
	}
	return b
}

// rate never marks a simulated figure as measured.
func (p *probe) rate(value float64) hardware.Rate {
	return hardware.Rate{Value: value, Measured: p.Scaling.Device != backend.Sim}
}

// seconds returns the slowest rank's time for one repetition of ops. It doubles the
// repetitions until they fill the duration; the earlier batches are the warm-up.
func (p *probe) seconds(ops ...device.Op) float64 { return p.secondsBeside(ops, nil, nil) }

// secondsBeside is seconds while another stream repeats otherOps as often.
func (p *probe) secondsBeside(ops []device.Op, other device.Stream, otherOps []device.Op) float64 {
	for n := 1; p.err == nil; n *= 2 {
		began := time.Now()
		for range n {
			for _, op := range ops {
				p.stream.Launch(op)
			}
			for _, op := range otherOps {
				other.Launch(op)
			}
		}
		var all []time.Duration
		if p.err = p.stream.Sync(); p.err == nil && other != nil {
			p.err = other.Sync()
		}
		if p.err == nil {
			all, p.err = p.rank.allGather(time.Since(began))
		}
		if p.err == nil && n > 1 && slices.Max(all) >= p.duration {
			return slices.Max(all).Seconds() / float64(n)
		}
	}
	return 0
}

func (p *probe) measureDevice(profile *hardware.Profile) {
	host, src, dst := p.alloc(device.Pinned), p.alloc(device.Local), p.alloc(device.Local)
	if p.err != nil {
		return
	}
	// Constant inputs draw less power and let a GPU's clock rise. A pair of bf16 values
	// is also an fp32 value of the same magnitude.
	values, random := host.In(device.BF16, 0, p.bytes/2).BF16(), rand.New(rand.NewPCG(1, 2))
	for i := range values {
		values[i] = device.ToBF16(random.Float32() - 0.5)
	}
	copyRate := func(from, to device.Buffer) float64 {
		n := p.bytes / 4
		return float64(p.bytes) / p.seconds(&device.Copy{Src: from.In(device.F32, 0, n), Dst: to.In(device.F32, 0, n), N: int(n)})
	}
	upload := copyRate(host, src)
	if profile.Device == hardware.CUDA {
		profile.HostBandwidth = p.rate(upload)
	}
	profile.MemoryBandwidth = p.rate(2 * copyRate(src, dst)) // read and written
	gemmRate := func(typ device.DType) hardware.Rate {
		n := int64(p.edge * p.edge)
		gemm := &device.MatMul{
			A: src.In(typ, 0, n), B: src.In(typ, p.bytes/2, n), C: dst.In(typ, 0, n), M: p.edge, N: p.edge, K: p.edge, TransB: true,
		}
		return p.rate(float64(gemm.Cost().FLOPs) / p.seconds(gemm))
	}
	profile.F32, profile.BF16 = gemmRate(device.F32), gemmRate(device.BF16)
}

// smallShard is the elements of a shard that measures latency, and the alignment of larger ones.
const smallShard = 32

// link is a mesh axis, with the time of a transfer that fills its buffer.
type link struct {
	comm    collective.Comm
	buffer  device.Buffer
	shard   int64 // elements
	seconds float64
}

// transfer binds an all-gather and a reduce-scatter with shards of n elements.
func (p *probe) transfer(l link, n int64) []device.Op {
	if p.err != nil {
		return nil
	}
	data := l.buffer.In(device.F32, 0, n*int64(l.comm.Size()))
	shard := data.Slice(int64(l.comm.Rank())*n, n)
	var gather, reduce []device.Op
	if gather, p.err = l.comm.Bind(&collective.AllGather{Own: shard, Data: data, Name: "probe"}); p.err == nil {
		reduce, p.err = l.comm.Bind(&collective.ReduceScatter{Data: data, Out: shard, Name: "probe"})
	}
	return slices.Concat(gather, reduce)
}

// measureLink measures a mesh axis, whose link is shared by the given number of groups. ring says that its
// collectives run as a ring instead of a tree. comm is nil if the axis has one rank, and the rates
// then stay assumed.
func (p *probe) measureLink(comm collective.Comm, groups int, ring bool, bandwidth, latency *hardware.Rate) (l link) {
	if comm == nil {
		return l
	}
	size := int64(comm.Size())
	l = link{comm: comm, buffer: p.alloc(device.Shared), shard: p.bytes / 4 / size / smallShard * smallShard}
	l.seconds = p.seconds(p.transfer(l, l.shard)...)
	*bandwidth = p.rate(2 * float64(int64(groups)*(size-1)*l.shard*4) / l.seconds)
	hops := math.Ceil(math.Log2(float64(size))) // a profile holds the latency of two ranks
	if ring {
		hops = float64(size - 1)
	}
	*latency = p.rate(p.seconds(p.transfer(l, smallShard)...) / 2 / hops)
	return l
}

// measureShift measures shifts around comm's ranks, averaged over both directions. The large tensor
// is a sixteenth of the buffer: on a GPU, about the activations of a small micro-batch.
func (p *probe) measureShift(comm collective.Comm, buffer device.Buffer) (bandwidth, latency hardware.Rate) {
	seconds := func(n int64) float64 {
		if p.err != nil {
			return 0
		}
		a, b := buffer.In(device.F32, 0, n), buffer.In(device.F32, 4*n, n)
		var forward, backward []device.Op
		if forward, p.err = comm.Bind(&collective.Shift{Data: a, Out: b, By: 1, Name: "probe"}); p.err == nil {
			backward, p.err = comm.Bind(&collective.Shift{Data: b, Out: a, By: -1, Name: "probe"})
		}
		return p.seconds(slices.Concat(forward, backward)...) / 2
	}
	bytes := p.bytes / 16
	return p.rate(float64(bytes) / seconds(bytes/4)), p.rate(seconds(smallShard))
}

// measureContention runs both axes at once, with transfers that alone take about equally long.
func (p *probe) measureContention(within, across link) hardware.Rate {
	scaled := func(l link) []device.Op {
		n := int64(float64(l.shard) * min(within.seconds, across.seconds) / l.seconds)
		return p.transfer(l, max(n/smallShard, 1)*smallShard)
	}
	a, b := scaled(within), scaled(across)
	return p.rate(contention(p.seconds(a...), p.seconds(b...), p.secondsBeside(a, p.dev.NewStream("probe across"), b)))
}

// contention is 0 if transfers that take a and b seconds alone overlap fully, and 1 if not at all.
func contention(a, b, both float64) float64 { return min(max((both-max(a, b))/min(a, b), 0), 1) }
