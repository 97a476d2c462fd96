package predict

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/fsdp"
)

// fillWithout returns the fill of a plan that saves this much device memory.
func (s Search) fillWithout(p *fsdp.Plan, bytes int64) float64 {
	smaller := *p
	smaller.Arenas[device.Local].Bytes -= bytes
	return s.fill(&smaller)
}

func (s Search) hasHeadroomWithout(p *fsdp.Plan, bytes int64) bool {
	return s.fillWithout(p, bytes) <= s.maxFill()
}

// stateBytes is the device memory that lasts from step to step, by what can remove it.
type stateBytes struct{ optimizer, weights, gradients int64 }

func stateOf(p *fsdp.Plan) (s stateBytes) {
	for _, row := range p.Memory() {
		switch {
		case row.Host:
		case row.Kind == fsdp.Parameters, row.Kind == fsdp.Moments:
			s.optimizer += row.Bytes
		case row.Kind == fsdp.ComputeCopy, row.Kind == fsdp.Frozen:
			s.weights += row.Bytes
		case row.Kind == fsdp.Gradients:
			s.gradients += row.Bytes
		}
	}
	return s
}

// transientBytes is the device memory that activations share.
func transientBytes(p *fsdp.Plan) int64 {
	local, shared := p.Arenas[device.Local], p.Arenas[device.Shared]
	return local.Bytes - local.Scratch + shared.Bytes - shared.Scratch
}

// localTail is the part of the local arena that activations and KV caches share.
func localTail(p *fsdp.Plan) int64 {
	return p.Arenas[device.Local].Bytes - p.Arenas[device.Local].Scratch
}

// generationBytes returns localTail of a full plan if its end is that of generation's buffers, and otherwise 0.
func generationBytes(p *fsdp.Plan) int64 {
	const alignment = 256
	for _, b := range p.Buffers {
		// Only generation has buffers in the tail that outlive a program.
		if b.Lasts && b.In == device.Local && b.Off+b.Bytes+alignment > p.Arenas[device.Local].Bytes {
			return localTail(p)
		}
	}
	return 0
}

func logitsBytes(o fsdp.Options) int64 {
	return int64(o.HeadChunkRows()) * int64(o.Model.Vocab) * o.Type.Size()
}

// savedBytes is a low estimate of the activations that one sequence keeps for the backward pass.
func savedBytes(o fsdp.Options) int64 {
	width := 0
	if !o.OffloadActivations {
		width = backwardBlocks(&o) * o.Model.Hidden // the blocks' inputs
	}
	for l := o.ForwardOnlyBlocks() + wholeBlocks(o); l < o.Model.Layers; l++ {
		s := o.Model.Sublayers(l)
		width += s[0].SavedWidth + o.Model.Hidden + s[1].SavedWidth
	}
	return int64(o.SeqLen) * int64(width) * o.Type.Size()
}
