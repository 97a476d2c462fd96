package autoplan

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/planner/predict"
)

// The shares of memory up to which a vision encoder keeps its activations. They are well below predict.MaxFill,
// because a job that runs without them must not fail with them, and other programs share a host's memory.
const (
	gpuSpareFill = 0.85
	cpuSpareFill = 0.5
)

// SpareBytes is train.RankEnv.SpareBytes. It uses the Hardware and Memory. A fuller plan still gets what drafts have
// left of draftFill, which holds the mergers' inputs.
func (p Problem) SpareBytes(plan *fsdp.Plan) int64 {
	if p.Memory.Withheld > 0 { // the run has already been out of memory
		return 0
	}
	fill := p.fill(plan)
	size := float64(p.Memory.GPU)
	spare := (gpuSpareFill - fill) * size
	if p.Hardware.Device == hardware.CPU {
		size = float64(p.Memory.Host)
		spare = (cpuSpareFill-fill)*size - float64(stagingBound(plan))
	}
	headroom := draftFill - max(fill-predict.MaxFill(p.Hardware), 0)
	return int64(max(spare, headroom*size, 0))
}

// SpareHostBytes is train.RankEnv.SpareHostBytes. It is half of the RAM below cpuSpareFill, since Go's heap may grow to twice its live size.
func (p Problem) SpareHostBytes(plan *fsdp.Plan) int64 {
	used := plan.Bytes()
	if plan.GPU {
		_, used = plan.Apart()
	}
	if p.Memory.Withheld > 0 { // the run has already been out of memory
		return 0
	}
	return max(int64(cpuSpareFill*float64(p.Memory.Host))-used-p.Memory.HostOverhead-stagingBound(plan), 0) / 2
}

// stagingBound bounds the host memory that a checkpoint takes while it is written in the background.
func stagingBound(plan *fsdp.Plan) (bytes int64) {
	for _, row := range plan.Memory() {
		if row.Kind == fsdp.Parameters || row.Kind == fsdp.Moments {
			bytes += row.Bytes
		}
	}
	return bytes
}

// withKeptImages returns a search's result with the vision encoder's activations that a run would keep.
func (p Problem) withKeptImages(c predict.Candidate) (predict.Candidate, error) {
	if !c.Fits || !c.Plan.Images.Train {
		return c, nil
	}
	o := c.Plan.Options
	drafting := &fsdp.Plan{Options: o, Buffers: c.Plan.Buffers, Arenas: c.Plan.Arenas}
	drafting.Arenas[device.Local].Bytes += p.DraftBytes(c.Plan)
	o.Images.KeepBytes = p.SpareBytes(drafting)
	// The sketch is much quicker, and often shows that no image fits.
	sketch, err := fsdp.SketchTraining(o)
	if err != nil || !slices.ContainsFunc(sketch.Memory(), func(row fsdp.MemoryRow) bool { return row.Kind == fsdp.VisionActivations }) {
		return c, err
	}
	if c.Plan, err = fsdp.FullestPlan(o); err != nil {
		return c, err
	}
	s := p.Config.Scaling
	c.Prediction = p.Workload().Replay(c.Plan, p.Hardware, s.Workers/s.Nodes)
	return c, nil
}
