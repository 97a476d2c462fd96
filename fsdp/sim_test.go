//go:build sim && cgo && linux

package fsdp

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/nccl"
)

// gpus is a simulated machine with one GPU per rank.
type gpus struct {
	machine *sim.Machine
	library *nccl.Library
	devices []nccl.Device
	before  []uint64 // bytes in use on each GPU before its engine was created
}

// onGPUs calls f with a simulated machine of one GPU per rank. It then closes the devices, and
// fails the test on any leak, rejected API call or fault.
func onGPUs(t *testing.T, ranks int, c sim.Config, o cuda.Options, f func(*gpus)) {
	t.Helper()
	for range ranks {
		c.Devices = append(c.Devices, sim.L4())
	}
	m, err := sim.Start(c)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	g := &gpus{machine: m, devices: make([]nccl.Device, ranks), before: make([]uint64, ranks)}
	driver, err := cuda.OpenTable(m.Table(), m.BLAS())
	if err != nil {
		t.Fatal(err)
	}
	if g.library, err = nccl.OpenTable(m.NCCLTable()); err != nil {
		t.Fatal(err)
	}
	o.Urgent = []string{Gathering.String(), Reducing.String()}
	for n := range ranks {
		o.Ordinal = n
		d, err := cuda.New(driver, o)
		if err != nil {
			t.Fatal(err)
		}
		g.devices[n] = d.(nccl.Device)
	}
	defer func() {
		for _, d := range g.devices {
			if err := d.Close(); err != nil {
				t.Error(err)
			}
		}
		m.Wait()
		for _, fault := range m.Faults() {
			t.Error(fault)
		}
		for _, what := range append(m.Leaks(), m.Refused()...) {
			t.Error(what)
		}
	}()
	f(g)
}

// setup returns a rankSetup that connects the GPUs with NCCL.
func (g *gpus) setup(t *testing.T, m Mesh) rankSetup {
	values := make([][]byte, m.Size())
	var here sync.WaitGroup
	here.Add(m.Size())
	exchange := func(rank int) func(context.Context, []byte) ([][]byte, error) {
		return func(_ context.Context, value []byte) ([][]byte, error) {
			values[rank] = value
			here.Done()
			here.Wait()
			return values, nil
		}
	}
	return func(rank int) (device.Device, Comms, func() error, error) {
		dev := g.devices[rank]
		groups, err := g.library.Connect(t.Context(), m.Groups(), rank, nccl.ConnectSettings{
			Run: "a test", Deadline: 2 * time.Minute, Device: dev, Exchange: exchange(rank),
		})
		if err != nil {
			return nil, Comms{}, nil, err
		}
		g.before[rank], _ = g.machine.Memory(rank)
		return dev, m.Comms(groups.Comms), groups.Close, nil
	}
}

// forGPUs returns the smallest models that the GPU kernels support, with sizes that are not
// multiples of any tile. All have two query heads per KV head; qwen2 adds QKV biases, and qwen3 has
// twice the head size and QK norms.
func forGPUs(family string, tied bool) model.Config {
	c := model.Config{
		Family: family, Vocab: 61, Hidden: 36, Layers: 2, Heads: 2, KVHeads: 1, HeadSize: 64, MLP: 50,
		MaxPositions: 64, NormEps: 1e-6, RopeTheta: 10000, Tied: tied, InitStd: 0.2,
	}
	switch family {
	case "qwen2":
		c.QKVBias = true
	case "qwen3":
		c.QKNorm, c.HeadSize = true, 128
	case "smollm3":
		c.RopePattern = "RN"
	}
	return c
}

// workspace is the size of each stream's cuBLAS workspace on an L4.
const workspace = 4 << 20

// checkMemory checks that a rank's current and peak GPU memory both equal the plan's arenas plus
// the cuBLAS workspaces.
func (g *gpus) checkMemory(e *Engine) error {
	used, peak := g.machine.Memory(e.Plan.Rank)
	want := g.before[e.Plan.Rank]
	for m, a := range e.Plan.Arenas {
		if device.Memory(m) != device.Pinned {
			want += uint64(a.Bytes+511) / 512 * 512 // the simulator rounds allocations up to 512 bytes
		}
	}
	for _, q := range e.queues {
		if q != nil {
			want += workspace
		}
	}
	if used != want || peak != want {
		return fmt.Errorf("rank %d uses %d bytes of its GPU, and %d at the most; the plan and cuBLAS have %d", e.Plan.Rank, used, peak, want)
	}
	return nil
}

// collectives returns the number of calls of each NCCL function in a step with the given number of
// micro-batches.
func collectives(p *Plan, micros int) map[string]int {
	calls := map[string]int{}
	for _, x := range p.Traffic(micros) {
		calls["nccl"+x.Kind] += x.Count
	}
	return calls
}

// checkCalls checks that the NCCL calls between two snapshots of a rank's call counters are those
// of one Refresh and the given number of steps.
func checkCalls(p *Plan, micros, steps int, before, after map[string]int) error {
	want := collectives(p, micros)
	for kind := range want {
		want[kind] *= steps
	}
	for _, s := range p.Refresh.Steps {
		if c, ok := s.Op.(collective.Op); ok {
			want["nccl"+device.Name(c)]++
		}
	}
	var errs []error
	for _, kind := range []string{"ncclAllGather", "ncclReduceScatter", "ncclAllReduce", "ncclBroadcast", "ncclReduce"} {
		if n := after[kind] - before[kind]; n != want[kind] {
			errs = append(errs, fmt.Errorf("rank %d: %d calls of %s in %d steps, the plan has %d", p.Rank, n, kind, steps, want[kind]))
		}
	}
	return errors.Join(errs...)
}

// trained is like the function trained, but runs on these GPUs and also checks memory use and NCCL
// calls against the plan.
func (g *gpus) trained(t *testing.T, o Options, steps, sequences int) outcome {
	t.Helper()
	shares := make([]rankResult, o.Mesh.Size())
	world(t, toTrain(o), g.setup(t, o.Mesh), func(e *Engine) (err error) {
		p := e.Plan
		before := g.machine.Calls(p.Rank)
		if shares[p.Rank], err = trainRank(e, steps, sequences); err != nil {
			return err
		}
		return errors.Join(checkCalls(p, sequences/p.Seqs/p.Mesh.Size(), steps, before, g.machine.Calls(p.Rank)), g.checkMemory(e))
	})
	return mergeResults(t, o, shares)
}

func TestUnsupportedHeadSizeIsRejectedOnGPUs(t *testing.T) {
	onGPUs(t, 1, sim.Config{}, cuda.Options{}, func(g *gpus) {
		cfg := forGPUs("qwen2", true)
		cfg.HeadSize = 32
		for want, o := range map[string]Options{
			"device simulated NVIDIA L4 cannot run the plan: fsdp: program micro-batch (first), block 0, attn.core: cuda: Attention: unsupported head size 32: the GPU kernels need 64, 128 or 256": {Train: true, Seqs: 1, SeqLen: 8},
			"device simulated NVIDIA L4 cannot run the plan: fsdp: program prefill, block 0, attn.core: cuda: AttentionDecode: unsupported head size 32":                                            {Decoding: Decoding{Seqs: 1, CacheLen: 8, Prefill: 4}},
		} {
			o.Model, o.Type = cfg, device.BF16
			p, err := NewPlan(o)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := NewEngine(p, g.devices[0], Comms{}); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v\nwant %s", err, want)
			}
			// Plan.Limits reports the same error without a GPU.
			if err := p.Limits(cuda.Runs); err == nil || !strings.HasSuffix(want, err.Error()) && !strings.Contains(want, "fsdp: ") {
				t.Error(err)
			}
		}
		p, err := NewPlan(toTrain(Options{Model: forGPUs("qwen3", false), Seqs: 1, SeqLen: 8, Mesh: Mesh{2, 2}, Strategy: FullShard}))
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Limits(cuda.Runs); err != nil {
			t.Error(err)
		}
	})
}

// One rank blocks in an all-gather, with CUDA graphs in flight, because its peer never joins.
// Freeing memory must not block behind it, and aborting the communicators must unblock everything
// else.
func TestAbortUnblocksGPUWaitingForMissingPeer(t *testing.T) {
	o := toTrain(Options{
		Model: forGPUs("qwen2", true), Type: device.BF16, Mesh: Mesh{1, 2}, Strategy: FullShard, Seqs: 1, SeqLen: 12, Prefetch: 1,
	})
	onGPUs(t, 2, sim.Config{Seed: *seed}, cuda.Options{Graphs: true}, func(g *gpus) {
		reason, release := errors.New("rank 1 has gone"), make(chan bool)
		run := func(e *Engine) error {
			b := packed(rand.New(rand.NewPCG(3, 3)), 1, o.SeqLen, o.Model.Vocab)
			extra, err := e.dev.Alloc(1, device.Local)
			for range 3 {
				err = errors.Join(err, e.MicroBatch(b, 1, true))
			}
			if err != nil {
				return err
			}
			if e.Plan.Rank == 1 {
				<-release
				return reason
			}
			calls := func(name string) int { return g.machine.Calls(0)[name] }
			gathers := calls("ncclAllGather")
			launches := calls("cuGraphLaunch")
			destroyed := calls("cuGraphExecDestroy")
			failed := make(chan error, 1)
			go func() { failed <- e.MicroBatch(b, 1, true) }()
			for calls("ncclAllGather") == gathers || calls("cuGraphLaunch") == launches {
				time.Sleep(time.Millisecond)
			}
			if err := e.dev.Free(extra); err != nil || calls("cuGraphExecDestroy") == destroyed {
				t.Errorf("freeing memory: %v; %d graphs are gone", err, calls("cuGraphExecDestroy")-destroyed)
			}
			close(release)
			abort(e.comms, reason)
			return <-failed
		}
		ground, errs := g.setup(t, o.Mesh), make([]error, 2)
		var both sync.WaitGroup
		for rank := range 2 {
			both.Go(func() {
				o := o
				o.Rank = rank
				errs[rank] = runRank(o, ground, run)
			})
		}
		both.Wait()
		for rank, err := range errs {
			if !errors.Is(err, reason) {
				t.Errorf("rank %d: %v", rank, err)
			}
		}
	})
}
