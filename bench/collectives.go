package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// CollectiveSettings configures the collectives benchmark. Cases are numbered by mesh,
// then by kind of collective, then by tensor size.
type CollectiveSettings struct {
	Meshes  Meshes  // single-node meshes; those with one rank are skipped
	Sizes   []int64 // full tensor sizes in bytes, multiples of 4
	Threads int     // compute threads per rank; 0 for GPUs
	Short   bool
	// AllToAll and Shift add those collectives, whose output buffer doubles the GPU memory needed.
	AllToAll, Shift bool

	// Each case is repeated until Bytes bytes of tensors have passed through the collective,
	// but at least Least and at most Most times. Warm untimed repetitions run first.
	Bytes       int64
	Least, Most int
	Warm        int
	// Working is the size in bytes of the buffer that each rank cycles through. It should
	// exceed the CPU caches.
	Working int64
}

// FullCollectives returns the settings for real measurements of collectives.
func FullCollectives(m Meshes) CollectiveSettings {
	return CollectiveSettings{
		Meshes: m, Sizes: []int64{1 << 20, 4 << 20, 16 << 20, 64 << 20, 256 << 20}, Threads: 1, AllToAll: true, Shift: true,
		Bytes: 4 << 30, Least: 20, Most: 500, Working: 256 << 20,
	}
}

// ShortCollectives returns smoke-test settings that run every collective within seconds.
func ShortCollectives(m Meshes) CollectiveSettings {
	return CollectiveSettings{
		Meshes: m, Sizes: []int64{1 << 20, 4 << 20}, Threads: 1, Short: true,
		AllToAll: true, Shift: true, Least: 3, Most: 3, Working: 16 << 20,
	}
}

// collectiveKind describes how to benchmark one type of collective.
type collectiveKind struct {
	name string
	// newOp returns the collective over x for one rank of a group. Only the all-to-all and
	// the shift write to out, which has x's length.
	newOp func(x, out device.Tensor, rank, size int) collective.Op
	// reads returns how many elements a rank reads from its peers for a tensor of length
	// elements. It is nil for the barrier, which moves no data and so has no baseline copy.
	reads func(length int64, rank, size int) int64
}

// collectiveKinds lists the benchmarked collectives. The reads of an all-reduce include
// both phases: the reduce-scatter and the all-gather.
var collectiveKinds = []collectiveKind{
	{"barrier", func(_, _ device.Tensor, _, _ int) collective.Op { return &collective.Barrier{Name: "bench"} }, nil},
	{"all-gather", func(x, _ device.Tensor, rank, size int) collective.Op {
		return &collective.AllGather{Own: partOf(x, rank, size), Data: x, Name: "bench"}
	}, allGatherReads},
	{"reduce-scatter", func(x, _ device.Tensor, rank, size int) collective.Op {
		return &collective.ReduceScatter{Data: x, Out: partOf(x, rank, size), Name: "bench"}
	}, reduceScatterReads},
	{"all-reduce", func(x, _ device.Tensor, _, _ int) collective.Op {
		return &collective.AllReduce{Data: x, Name: "bench"}
	}, func(length int64, rank, size int) int64 {
		return reduceScatterReads(length, rank, size) + allGatherReads(length, rank, size)
	}},
	{"broadcast", func(x, _ device.Tensor, _, _ int) collective.Op {
		return &collective.Broadcast{Data: x, Name: "bench"}
	}, func(length int64, rank, _ int) int64 {
		if rank == 0 {
			return 0
		}
		return length
	}},
	{allToAll, func(x, out device.Tensor, _, size int) collective.Op {
		n := x.Len - x.Len%int64(size) // shards must be equal
		return &collective.AllToAll{Data: x.Slice(0, n), Out: out.Slice(0, n), Name: "bench"}
	}, func(length int64, _, size int) int64 { return int64(size-1) * (length / int64(size)) }},
	{shift, func(x, out device.Tensor, _, _ int) collective.Op {
		return &collective.Shift{Data: x, Out: out, By: 1, Name: "bench"}
	}, func(length int64, _, _ int) int64 { return length }},
}

const allToAll, shift = "all-to-all", "shift"

// elements returns how many f32 elements a rank reads from its peers, given the tensor's size in bytes.
func (k *collectiveKind) elements(bytes int64, rank, size int) int64 {
	if k.reads == nil {
		return 0
	}
	return k.reads(bytes/4, rank, size)
}

func partOf(x device.Tensor, rank, size int) device.Tensor {
	from, to := collective.Part(x.Len, rank, size)
	return x.Slice(from, to-from)
}

func allGatherReads(length int64, rank, size int) int64 {
	from, to := collective.Part(length, rank, size)
	return length - (to - from)
}

func reduceScatterReads(length int64, rank, size int) int64 {
	from, to := collective.Part(length, rank, size)
	return int64(size-1) * (to - from)
}

// cases calls f for each benchmark case in order. A barrier has tensor size 0.
func (s *CollectiveSettings) cases(f func(i, mesh int, k collectiveKind, size int64) error) error {
	i := 0
	for m, mesh := range s.Meshes {
		if mesh.Size() == 1 {
			continue
		}
		for _, k := range collectiveKinds {
			if k.name == allToAll && !s.AllToAll || k.name == shift && !s.Shift {
				continue
			}
			sizes := s.Sizes
			if k.reads == nil {
				sizes = []int64{0}
			}
			for _, size := range sizes {
				if err := f(i, m, k, size); err != nil {
					return err
				}
				i++
			}
		}
	}
	return nil
}

// repetitions returns how many times a collective on a tensor of size bytes is timed.
func (s *CollectiveSettings) repetitions(size int64) int {
	return int(min(max(s.Bytes/max(size, 1), int64(s.Least)), int64(s.Most)))
}

// working returns the size of each rank's buffer: Working, or the largest tensor if that is larger.
func (s *CollectiveSettings) working() int64 {
	n := s.Working
	for _, size := range s.Sizes {
		n = max(n, size)
	}
	return n
}

// Check returns all errors in the settings, including insufficient memory on the device
// that info describes. CPU ranks share the device's memory; each GPU rank has its own.
func (s *CollectiveSettings) Check(info device.Info) error {
	var errs []error
	for _, m := range s.Meshes {
		if m.Along(fsdp.Across) != 1 {
			errs = append(errs, fmt.Errorf("bench: collectives are measured within a node, not on a mesh of %v", m))
		}
	}
	for _, size := range s.Sizes {
		if size < 4 || size%4 != 0 {
			errs = append(errs, fmt.Errorf("bench: a tensor of %d bytes, want a multiple of 4", size))
		}
	}
	need := 3 * s.working() * int64(s.Meshes.World())
	if onGPU(info) {
		need = s.working()
		if s.AllToAll || s.Shift {
			need *= 2
		}
	}
	switch {
	case len(errs) > 0 || info.Memory == 0 || need <= info.Memory:
	case onGPU(info):
		errs = append(errs, fmt.Errorf("bench: collectives need %s of memory per GPU, but %s has %s; use smaller sizes", text.Bytes(need), info.Name, text.Bytes(info.Memory)))
	default:
		errs = append(errs, fmt.Errorf("bench: collectives of %s need %s of memory, but this machine has %s; use fewer ranks or smaller sizes",
			text.Count(s.Meshes.World(), "rank"), text.Bytes(need), text.Bytes(info.Memory)))
	}
	return errors.Join(errs...)
}

// Measure runs all cases on this rank, with f32 data. Each collective is followed by its
// baseline, a local memory copy of the bytes that the rank reads from its peers. Both are
// timed from when all ranks have arrived until all are done, because ranks that share a
// core copy one after the other.
//
// GPUs have no baseline copy, because their local memory is far faster than the links
// between them. Their collectives are timed on the host from launch to completion, as in
// the PyTorch benchmarks.
func (s *CollectiveSettings) Measure(ctx context.Context, m *Member) (err error) {
	c := &collector{CollectiveSettings: s, Member: m, stream: m.Device.NewStream("bench"), gpu: onGPU(m.Device.Info())}
	for _, b := range []struct {
		to *device.Buffer
		in device.Memory
	}{{&c.shared, device.Shared}, {&c.from, device.Local}, {&c.to, device.Local}} {
		if c.gpu && (b.to == &c.from || b.to == &c.to && !s.AllToAll && !s.Shift) {
			continue
		}
		if *b.to, err = m.Device.Alloc(s.working(), b.in); err != nil {
			return err
		}
		clear(b.to.Host) // fault the pages in before timing
		defer func() { err = errors.Join(err, m.Device.Free(*b.to)) }()
	}
	return s.cases(func(i, mesh int, k collectiveKind, size int64) error {
		if err := m.Meet(ctx); err != nil || m.Rank >= s.Meshes[mesh].Size() {
			return err
		}
		if m.Rank == 0 {
			m.Log("%s of %g MB over %s", k.name, float64(size)/(1<<20), text.Count(s.Meshes[mesh].Size(), "rank"))
		}
		list, err := c.measure(s.Meshes.comms(mesh, m.Ends).Gather[fsdp.Within], k, size)
		if err != nil {
			return err
		}
		return m.Report(Sample{Case: i, Readings: list})
	})
}

// collector holds one rank's state during CollectiveSettings.Measure.
type collector struct {
	*CollectiveSettings
	*Member
	stream           device.Stream
	shared, from, to device.Buffer // from and to serve the baseline copy; a GPU has only to, for the output of all-to-all and shift
	gpu              bool
}

// syncInterval is how many repetitions are queued between stream synchronizations, so that
// host delays do not stall a rank. More would fill the stream's queue, and waking a
// goroutine that is blocked on a full queue takes as long as a small collective.
const syncInterval = 32

// measure times one kind of collective at one tensor size.
func (c *collector) measure(comm collective.Comm, k collectiveKind, size int64) ([]Reading, error) {
	barrier, err := comm.Bind(&collective.Barrier{Name: "bench"})
	if err != nil {
		return nil, err
	}
	launch := func(ops ...device.Op) {
		for _, op := range ops {
			c.stream.Launch(op)
		}
	}
	// Bind the collective at successive offsets of the buffer; repetitions cycle through them.
	n := c.repetitions(size)
	var bound [][]device.Op
	for at := int64(0); len(bound) == 0 || at+size <= c.Working && len(bound) < n; at += size {
		var out device.Tensor
		if k.name == allToAll || k.name == shift {
			out = c.to.In(device.F32, at, size/4)
		}
		ops, err := comm.Bind(k.newOp(c.shared.In(device.F32, at, size/4), out, comm.Rank(), comm.Size()))
		if err != nil {
			return nil, err
		}
		bound = append(bound, ops)
	}
	for _, ops := range bound {
		launch(ops...) // warmup: the first launch maps pages, as the first step of a training run does
	}
	if err := c.stream.Sync(); err != nil {
		return nil, err
	}
	if c.gpu {
		return c.onGPU(bound, barrier, n)
	}
	reads := k.elements(size, comm.Rank(), comm.Size())
	stamps := make([]stamp, 4*(c.Warm+n))
	next := int64(0)
	for i := range c.Warm + n {
		s := stamps[4*i:]
		launch(barrier...)
		launch(&s[0])
		launch(bound[i%len(bound)]...)
		launch(&s[1])
		launch(barrier...)
		launch(&s[2])
		if reads > 0 {
			if next+4*reads > c.from.Size {
				next = 0
			}
			launch(&device.Copy{Src: c.from.In(device.F32, next, reads), Dst: c.to.In(device.F32, next, reads), N: int(reads)})
			next += 4 * reads
		}
		launch(barrier...)
		launch(&s[3])
		if (i+1)%syncInterval == 0 || i+1 == c.Warm+n {
			if err := c.stream.Sync(); err != nil {
				return nil, err
			}
		}
	}
	list := make([]Reading, n)
	for i := range list {
		s := stamps[4*(c.Warm+i):]
		list[i] = Reading{Seconds: s[1].Sub(s[0].Time).Seconds(), Limit: s[3].Sub(s[2].Time).Seconds()}
	}
	return list, nil
}

// onGPU times n launches on the host, cycling through the bound collectives.
func (c *collector) onGPU(bound [][]device.Op, barrier []device.Op, n int) (list []Reading, err error) {
	run := func(ops []device.Op) error {
		for _, op := range ops {
			c.stream.Launch(op)
		}
		return c.stream.Sync()
	}
	for i := range c.Warm + n {
		if err := run(barrier); err != nil {
			return nil, err
		}
		began := time.Now()
		if err := run(bound[i%len(bound)]); err != nil {
			return nil, err
		}
		if i >= c.Warm {
			list = append(list, Reading{Seconds: time.Since(began).Seconds()})
		}
	}
	return list, nil
}

// stamp is an operation that records the time at which its stream executes it.
type stamp struct{ time.Time }

// Check implements device.Op.
func (*stamp) Check() error { return nil }

// Cost implements device.Op.
func (*stamp) Cost() device.Cost { return device.Cost{} }

// Reference implements device.Op.
func (o *stamp) Reference() { o.Time = time.Now() }

// CollectiveTimes holds the timings of one collective, combined over ranks, with one entry
// per repetition.
type CollectiveTimes struct {
	Kind    string
	Ranks   int
	Bytes   int64     // size of the full tensor
	Reads   int64     // maximum bytes that a rank reads from its peers; 0 means there is no baseline copy
	Seconds []float64 // collective time on the slowest rank
	Copy    []float64 // baseline copy time on the slowest rank, with all ranks copying at once; empty on GPUs or if Reads is 0
}

// Times combines the ranks' samples into timings per case. reported is indexed by rank.
func (s *CollectiveSettings) Times(reported [][]Sample) ([]CollectiveTimes, error) {
	var all []CollectiveTimes
	err := s.cases(func(i, mesh int, k collectiveKind, size int64) error {
		ranks := s.Meshes[mesh].Size()
		byRank, err := readings(reported, ranks, i, s.repetitions(size))
		if err != nil {
			return err
		}
		t := CollectiveTimes{Kind: k.name, Ranks: ranks, Bytes: size}
		for r := range ranks {
			t.Reads = max(t.Reads, 4*k.elements(size, r, ranks))
		}
		for i := range byRank[0] {
			var took, copied float64
			for _, list := range byRank {
				took, copied = max(took, list[i].Seconds), max(copied, list[i].Limit)
			}
			t.Seconds = append(t.Seconds, took)
			if copied > 0 && t.Reads > 0 {
				t.Copy = append(t.Copy, copied)
			}
		}
		all = append(all, t)
		return nil
	})
	return all, err
}

// Results summarizes each case as median, min and max. reported is indexed by rank.
func (s *CollectiveSettings) Results(reported [][]Sample) ([]Collective, error) {
	all, err := s.Times(reported)
	var list []Collective
	for _, t := range all {
		var shares []float64
		for i, copied := range t.Copy {
			shares = append(shares, copied/t.Seconds[i])
		}
		list = append(list, Collective{
			Kind: t.Kind, Ranks: t.Ranks, Threads: s.Threads, Bytes: t.Bytes, Reads: t.Reads,
			Seconds: SpreadOf(t.Seconds), Copy: SpreadOf(t.Copy), Share: SpreadOf(shares),
		})
	}
	return list, err
}
