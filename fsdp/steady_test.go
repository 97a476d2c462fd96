package fsdp

import (
	"errors"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/allocs"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// boundsDevice records the highest offset that operations use in each buffer, and puts a guard
// region after each buffer to detect overruns.
type boundsDevice struct {
	device.Device
	mu    sync.Mutex
	taken []*trackedBuffer
}

type trackedBuffer struct {
	device.Buffer
	guard []byte
	used  int64 // end offset of the furthest operand
}

const (
	guardLen  = 1 << 16
	untouched = 0xa5
)

// Alloc implements device.Device.
func (g *boundsDevice) Alloc(size int64, in device.Memory) (device.Buffer, error) {
	b, err := g.Device.Alloc(size+guardLen, in)
	if err != nil {
		return b, err
	}
	m := &trackedBuffer{Buffer: b, guard: b.Host[size:]}
	fill(m.guard)
	m.Size, m.Host = size, b.Host[:size:size]
	g.mu.Lock()
	defer g.mu.Unlock()
	g.taken = append(g.taken, m)
	return m.Buffer, nil
}

// NewStream implements device.Device.
func (g *boundsDevice) NewStream(name string) device.Stream {
	return boundsStream{g.Device.NewStream(name), g}
}

type boundsStream struct {
	device.Stream
	gauge *boundsDevice
}

// Launch implements device.Stream.
func (s boundsStream) Launch(op device.Op) {
	s.gauge.note(op)
	s.Stream.Launch(op)
}

// note records the extent of op's operands. A collective's operands may be in another rank's
// memory, and are then ignored.
func (g *boundsDevice) note(op device.Op) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, o := range device.Operands(op) {
		for _, m := range g.taken {
			if at := int64(o.T.Addr) - int64(m.Addr); at >= 0 && at < m.Size {
				m.used = max(m.used, at+o.T.Bytes())
			}
		}
	}
}

func fill(b []byte) {
	for i := range b {
		b[i] = untouched
	}
}

// writtenLen returns the offset just past the last byte of b that has changed since fill.
func writtenLen(b []byte) int {
	n := len(b)
	for n > 0 && b[n-1] == untouched {
		n--
	}
	return n
}

// The memory that operations address, and the memory that they write, equal the planned arena sizes
// to within the 256-byte alignment. Nothing is written past an arena's end.
func TestArenaHighWaterMarksMatchPlan(t *testing.T) {
	testtier.Long(t)
	for _, s := range Strategies() {
		for _, o := range []Options{
			{Mesh: Mesh{1, 3}, Type: device.F32},
			{Mesh: Mesh{2, 2}, Type: device.BF16, KeepWeights: true, Prefetch: 1, Recompute: RecomputeSelective, Offload: OffloadAll},
			{Mesh: Mesh{2, 1}, Type: device.F32, LateReduce: true, Prefetch: 3, Recompute: RecomputeBlock, Offload: OffloadOptimizer},
			{Mesh: Mesh{1, 1}, Type: device.BF16},
			{Mesh: Mesh{2, 2}, Type: device.F32, MicroBatches: 1, Prefetch: 1, Offload: OffloadOptimizer},
			{Mesh: Mesh{1, 1}, Type: device.F32, MicroBatches: 1, Recompute: RecomputeBlock},
		} {
			o.Model = twoBlocks(o.KeepWeights)
			o.Strategy = s
			o.Seqs = 2
			o.SeqLen = 7
			o.HeadRows = 5
			o = toTrain(o)
			o.Eval, o.Decoding = true, Decoding{Seqs: 2, CacheLen: 9, Prefill: 3}
			gauges := make([]*boundsDevice, o.Mesh.Size())
			inner := inProcess(o.Mesh)
			world(t, o, func(rank int) (device.Device, Comms, func() error, error) {
				dev, comms, leave, err := inner(rank)
				gauges[rank] = &boundsDevice{Device: dev}
				return gauges[rank], comms, leave, err
			}, func(e *Engine) error {
				p, g := e.Plan, gauges[e.Plan.Rank]
				for m, a := range p.Arenas {
					fill(e.arenas[m].Host[min(a.Scratch, e.arenas[m].Size):])
				}
				if err := runAllPrograms(e); err != nil {
					return err
				}
				if err := e.Sum(make([]float64, bulkSumLen)); err != nil {
					return err
				}
				var all int64
				for _, b := range g.taken {
					a := p.Arenas[b.Memory]
					all += b.Size
					if b.Size != a.Bytes || align(b.used) != a.Bytes {
						t.Errorf("%+v: operations reach %d bytes of %d of %v memory, the plan says %d", o, b.used, b.Size, b.Memory, a.Bytes)
					}
					if n := int64(writtenLen(b.Host[a.Scratch:])); align(n) != a.Bytes-a.Scratch {
						t.Errorf("%+v: operations write to %d bytes of the tail of %v memory, the plan says %d", o, n, b.Memory, a.Bytes-a.Scratch)
					}
					if n := writtenLen(b.guard); n > 0 {
						t.Errorf("%+v: something is written %d bytes behind the end of %v memory", o, n, b.Memory)
					}
				}
				if all != p.Bytes() {
					t.Errorf("%+v: the engine takes %d bytes, the plan says %d", o, all, p.Bytes())
				}
				return nil
			})
		}
	}
}

// runAllPrograms runs every program of the engine's plan.
func runAllPrograms(e *Engine) error {
	p := e.Plan
	b := packed(rand.New(rand.NewPCG(1, 1)), p.Seqs, p.SeqLen, p.Model.Vocab)
	errs := []error{fresh(e, 5), e.MicroBatch(b, 0.1, true)}
	if p.accumulates() {
		errs = append(errs, e.MicroBatch(b, 0.1, false))
	}
	_, err := e.Agree(1, false)
	errs = append(errs, err, e.Update(Hyper{LR: 1e-3, GradScale: 1, Step: 1}), e.Evaluate(b))
	for _, tokens := range [][][]int32{{{1, 2, 3, 4}, {5}}, {{6}, {7}}} {
		_, err := e.Extend(tokens)
		errs = append(errs, err)
	}
	for u := range p.Units {
		errs = append(errs, e.Whole(u), e.ReadWhole(p.Units[u].Len-1, make([]float32, 1)))
	}
	return errors.Join(errs...)
}

// trainSteps returns a function that runs the training steps in [from, to), each of two
// micro-batches, on one batch.
func trainSteps(e *Engine) func(from, to int) error {
	p := e.Plan
	b := packed(rand.New(rand.NewPCG(1, 1)), p.Seqs, p.SeqLen, p.Model.Vocab)
	return func(from, to int) error {
		for step := from; step < to; step++ {
			for micro := range 2 {
				if err := e.MicroBatch(b, 0.1, micro == 0); err != nil {
					return err
				}
			}
			if _, err := e.Agree(1, false); err != nil {
				return err
			}
			if err := e.Update(Hyper{LR: 1e-3, GradScale: 1, Step: step + 1}); err != nil {
				return err
			}
		}
		return nil
	}
}

// stepAllocations runs the steps in [from, to). If measure is set, as it may be on one rank of a
// process, it returns the process's allocations. It leaves out the first five steps and the last one,
// so that no other rank of the process is starting or ending meanwhile.
func stepAllocations(e *Engine, from, to int, measure bool) (sites allocs.Sites, err error) {
	run := trainSteps(e)
	if !measure {
		return nil, run(from, to)
	}
	if err := run(from, from+5); err != nil {
		return nil, err
	}
	if sites, err = allocs.During(func() error { return run(from+5, to-1) }); err != nil {
		return nil, err
	}
	return sites, run(to-1, to)
}

// wantNoAllocations returns a rank function for world that checks 75 steps of all ranks.
func wantNoAllocations(t *testing.T) func(e *Engine) error {
	return func(e *Engine) error {
		sites, err := stepAllocations(e, 0, 81, e.Plan.Rank == 0)
		if len(sites) > 0 {
			t.Errorf("mesh %v, %s: the steps allocate: %v", e.Plan.Mesh, e.Plan.Strategy, sites)
		}
		return err
	}
}

func TestTrainingStepsDoNotAllocateAfterWarmup(t *testing.T) {
	testtier.Long(t)
	dev, _, leave, err := inProcess(Mesh{})(0)
	if err != nil {
		t.Fatal(err)
	}
	needKernels(t, dev)
	if err := leave(); err != nil {
		t.Fatal(err)
	}
	for _, mesh := range []Mesh{{1, 1}, {2, 2}} {
		for i, s := range Strategies() {
			o := toTrain(Options{Model: twoBlocks(true), Mesh: mesh, Strategy: s, Seqs: 1, SeqLen: 7, Prefetch: 1, Offload: offloads[i%3]})
			if mesh.Size() == 1 && i > 2 {
				break
			}
			world(t, o, nil, wantNoAllocations(t))
		}
	}
}

// memoryUsage holds the memory measurements of a rank's process.
type memoryUsage struct {
	Before, AtFive, AtEnd int64        // resident bytes, including shared memory
	Allocated             allocs.Sites // heap allocations after warmup
}
