package predict

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

func TestTimeline(t *testing.T) {
	// On a 2x2 mesh, each of these operations takes one second alone. They are so large that a ring fills at once.
	data := device.Tensor{Type: device.F32, Len: 1e12}
	rate := func(v float64) hardware.Rate { return hardware.Rate{Value: v} }
	hw := hardware.Profile{
		F32:             rate(1e9),
		MemoryBandwidth: rate(4e12),
		IntraNode:       rate(2e12),
		InterNode:       rate(4e12),
		HostBandwidth:   rate(8e12),
	}
	kernel := func(waits ...int) fsdp.Step { return fsdp.Step{Op: &device.Fill{Dst: data}, Waits: waits} }
	gather := func(stream fsdp.Stream, axis fsdp.Axis, waits ...int) fsdp.Step {
		return fsdp.Step{Op: &collective.AllGather{Data: data}, Stream: stream, Axis: axis, Waits: waits}
	}
	const gpu, cpu, within, across = hardware.CUDA, hardware.CPU, fsdp.Within, fsdp.Across
	type steps = []fsdp.Step
	for _, c := range []struct {
		name, device string
		ranksPerNode int
		steps        steps
		want         float64
	}{
		{"streams overlap", gpu, 2, steps{kernel(), gather(2, across)}, 1},
		{"network traffic also crosses PCIe", gpu, 2, steps{gather(1, within), gather(2, across)}, 2},
		{"a stream runs in order", gpu, 2, steps{gather(1, within), gather(1, across)}, 2},
		{"a wait delays", gpu, 2, steps{gather(1, within), kernel(0)}, 2},
		{"collectives share a link", gpu, 2, steps{gather(1, within), gather(2, within), kernel(0)}, 3},
		{"a rank alone has the whole adapter", gpu, 1, steps{gather(1, across)}, 0.5},
		{"one node has one link for both axes", gpu, 4, steps{gather(1, within), gather(2, across)}, 2},
		{"an all-reduce moves data twice", gpu, 2, steps{{Op: &collective.AllReduce{Data: data}, Axis: across}}, 2},
		{"NCCL starts in launch order", gpu, 2, steps{kernel(), gather(1, within, 0), gather(2, across), kernel(2)}, 4},
		{"CPUs have no launch order", cpu, 2, steps{kernel(), gather(1, across, 0), gather(2, across)}, 2.25},
		{"shared memory takes the cores", cpu, 2, steps{kernel(), gather(1, within)}, 2},
	} {
		hw.Device = c.device
		m := &costModel{
			plan: &fsdp.Plan{Mesh: fsdp.Mesh{Across: 2, Within: 2}},
			hw:   hw, ranksPerNode: c.ranksPerNode,
		}
		if got := newTimeline(m, c.steps).run().Step; math.Abs(got-c.want) > 1e-4 {
			t.Errorf("%s: %g s, want %g", c.name, got, c.want)
		}
	}
}

func TestAttentionBackwardCostsTheKernelsProducts(t *testing.T) {
	for _, c := range []struct {
		device   string
		headSize int
		want     float64
	}{{hardware.CUDA, 128, 7}, {hardware.CUDA, 256, 8}, {hardware.CPU, 128, 5}} {
		op := &device.AttentionBackward{Seqs: 1, SeqLen: 1024, Heads: 1, KVHeads: 1, HeadSize: c.headSize}
		productFLOPs := float64(2 * c.headSize * 1024 * 1024 / 2) // halved by causality
		hw := hardware.Profile{Device: c.device, F32: hardware.Rate{Value: productFLOPs}, MemoryBandwidth: hardware.Rate{Value: 1}}
		if got := (&costModel{plan: &fsdp.Plan{}, hw: hw}).kernelSeconds(op); got != c.want {
			t.Errorf("%+v: got %g products", c, got)
		}
	}
}

// The expected times come from a separate replay of the basic schedule on separate links, to one decimal.
// The longest also has 0.1 s for the latency of its rings.
func TestReplayOfBasicSchedule(t *testing.T) {
	s := newSearch(t, "qwen2.5-1.5b", "g6.12xlarge", 128, 1)
	o := s.Base
	o.Overlap, o.ReduceType = false, device.F32
	for strategy, want := range map[fsdp.Strategy][3]float64{
		fsdp.FullShard:       {2.7, 2.9, 23.0},
		fsdp.HybridShard:     {3.1, 3.2, 15.5},
		fsdp.HybridFullShard: {2.7, 2.8, 15.0},
		fsdp.ShardOptimizer:  {2.4, 3.1, 9.1},
	} {
		for i, shape := range [][3]int{{1, 1, 128}, {1, 2, 2048}, {8, 2, 2048}} {
			o.Strategy = strategy
			o.MicroBatches = shape[0]
			o.Seqs = shape[1]
			o.SeqLen = shape[2]
			p := mustPlan(t, o)
			got := (&costModel{plan: p, hw: s.Hardware, ranksPerNode: 4, separateLinks: true}).step(p.Stages()).Step
			if math.Abs(got-want[i]) > 0.1 {
				t.Errorf("%s, %v: %.2f s, want %.1f", strategy, shape, got, want[i])
			}
		}
	}
}

func TestReplayChargesOffloadToHostLink(t *testing.T) {
	s := shallowSearch(t, 128, 1)
	s.Base.Mesh, s.Base.Offload = fsdp.Mesh{}, fsdp.OffloadOptimizer
	got := Workload{}.Replay(mustPlan(t, s.Base), s.Hardware, 1)
	want := 12 * float64(s.Base.Model.NumParams()) / s.Hardware.HostBandwidth.Value
	if math.Abs(got.Offload/want-1) > 0.01 || got.Step < want || got.Bottleneck() != "offload" {
		t.Errorf("got %+v, want %.3f s of offload", got, want)
	}
}

func TestSamplingOnDeviceSavesDownloadOfLogits(t *testing.T) {
	s := shallowSearch(t, 128, 1)
	seconds := func(sample bool) float64 {
		s.Base.Mesh, s.Base.Decoding = fsdp.Mesh{}, fsdp.Decoding{Seqs: 64, CacheLen: 64, Prefill: 1, Sample: sample}
		return Decode(mustPlan(t, s.Base), s.Hardware, 1).Step
	}
	// The kernel still reads the logits once, from device memory.
	download := 64 * 4 * float64(s.Base.Model.Vocab) / s.Hardware.HostBandwidth.Value
	if saved := seconds(false) - seconds(true); saved < 0.8*download || saved > 0.99*download {
		t.Errorf("sampling saves %.3g s of a pass, want a little less than the download's %.3g s", saved, download)
	}
}

func TestSketchBoundsPlan(t *testing.T) {
	s := shallowSearch(t, 1024, 3)
	for _, s.Base.Strategy = range fsdp.Strategies() {
		sketch, err := fsdp.Sketch(s.Base)
		if err != nil {
			t.Fatal(err)
		}
		plan := mustPlan(t, s.Base)
		memory := float64(sketch.Bytes()) / float64(plan.Bytes())
		time := (Workload{}).Replay(sketch, s.Hardware, 4).Step / (Workload{}).Replay(plan, s.Hardware, 4).Step
		if memory > 1 || memory < 0.95 || time > minGain || time < 0.8 {
			t.Errorf("%s: the sketch has %.3f of the memory and %.3f of the time", plan.Strategy, memory, time)
		}
		if _, err := fsdp.NewEngine(sketch, nil, fsdp.Comms{}); err == nil {
			t.Error("an engine accepted a sketch")
		}
	}
}
