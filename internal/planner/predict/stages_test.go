package predict

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/collective"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestEachTickTakesItsSlowestStage(t *testing.T) {
	hw := hardware.Profile{Device: hardware.CUDA}
	hw.F32.Value = 1e9
	hw.MemoryBandwidth.Value = 4
	hw.IntraNodeShift = hardware.Rate{Value: 8, Measured: true}
	m := &costModel{plan: &fsdp.Plan{Mesh: fsdp.Mesh{Within: 2}}, hw: hw, ranksPerNode: 2}
	// stage runs a kernel of each duration, with a shift of 0.5 s between them.
	stage := func(seconds ...int64) *timeline {
		var steps []fsdp.Step
		for i, n := range seconds {
			kernel := fsdp.Step{Op: &device.Fill{Dst: device.Tensor{Type: device.F32, Len: n}}}
			if i > 0 {
				shift := &collective.Shift{Data: device.Tensor{Type: device.F32, Len: 1}}
				steps, kernel.Waits = append(steps, fsdp.Step{Op: shift, Stream: fsdp.Reducing, Waits: []int{2*i - 2}}), []int{2*i - 1}
			}
			steps = append(steps, kernel)
		}
		return newTimeline(m, steps)
	}
	got := runStages([]*timeline{stage(3, 1, 1), stage(1, 4, 2)})
	if math.Abs(got.Step-10)+math.Abs(got.Compute-6)+math.Abs(got.IntraNode-1)+math.Abs(got.Idle-3) > 1e-4 {
		t.Errorf("got %+v, want 10 s: 6 of compute, 1 of shifts and 3 idle", got)
	}
}

func TestPipelinePredictionCoversAllStages(t *testing.T) {
	testtier.Long(t)
	s := newSearch(t, "qwen3.5-0.8b", "g6.12xlarge", 2048, 1)
	o := s.Base
	o.Strategy = fsdp.Pipeline
	o.Mesh = fsdp.Mesh{Across: 1, Within: 5}
	o.Offload = fsdp.OffloadOptimizer
	o.RecomputeBlocks = 7
	fullest, err := fsdp.FullestPlan(o)
	if err != nil {
		t.Fatal(err)
	}
	var last *fsdp.Plan
	var maxGPU, maxHost int64
	for o.Rank = range 5 {
		last = mustPlan(t, o)
		gpu, host := last.Apart()
		maxGPU, maxHost = max(maxGPU, gpu), max(maxHost, host)
	}
	if gpu, host := fullest.Apart(); gpu != maxGPU || host != maxHost || fullest.Rank == 0 {
		t.Errorf("rank %d is the fullest with %d and %d bytes; want a later rank than 0, with %d and %d", fullest.Rank, gpu, host, maxGPU, maxHost)
	}
	want := (Workload{}).Replay(fullest, s.Hardware, 5)
	if got := (Workload{}).Replay(last, s.Hardware, 5); got != want {
		t.Errorf("the last rank predicts %+v, the fullest %+v", got, want)
	}
	sketch, err := fsdp.Sketch(o)
	if err != nil {
		t.Fatal(err)
	}
	if share := float64(gpuBytes(sketch)) / float64(maxGPU); share < 0.97 || share > 1 {
		t.Errorf("the sketch has %.3f of the fullest rank's memory", share)
	}
}

// A rank's own plan has smaller passes for generation, which the stages that are priced lack.
func TestPipelineGenerationIsPricedAlikeFromEveryPlan(t *testing.T) {
	s := shallowSearch(t, 512, 1)
	o := s.Base
	o.Strategy = fsdp.Pipeline
	o.Mesh = fsdp.Mesh{Across: 1, Within: 2}
	o.Decoding = fsdp.Decoding{Seqs: 16, CacheLen: 512, Prefill: 32}
	o.Images = fsdp.Images{MaxTokens: 256, RowShare: 0.5, Vision: smallVision}
	fullest, err := fsdp.FullestPlan(o)
	if err != nil {
		t.Fatal(err)
	}
	want := NewGeneration(fullest, s.Hardware, 2)
	for o.Rank = range 2 {
		if got := NewGeneration(mustPlan(t, o), s.Hardware, 2); got != want {
			t.Errorf("rank %d predicts %+v, and the fullest plan %+v", o.Rank, got, want)
		}
	}
}
