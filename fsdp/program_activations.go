package fsdp

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/model"
)

// The Step.Cut labels of the copies of OffloadActivations.
const (
	storeInputCut = "input.store"
	fetchInputCut = "input.fetch"
)

// recomputation emits again the activations that a block did not keep.
type recomputation func(e model.Emitter, layer int, in model.Inputs, a model.Acts) model.Acts

// recomputeAroundCore is RecomputeBlock for a block that keeps its core's results.
const recomputeAroundCore Recompute = "around core"

// recomputations returns each block's recomputation, or nil if it keeps all activations.
func (p *Plan) recomputations(d *model.Decoder) (list []recomputation) {
	byKind := map[Recompute]recomputation{
		RecomputeBlock:      d.RecomputeBlock,
		RecomputeSelective:  d.RecomputeCheap,
		recomputeAroundCore: d.RecomputeAroundCore,
	}
	for _, kind := range p.recomputeKinds() {
		list = append(list, byKind[kind])
	}
	return list
}

// recomputeKinds returns what each block recomputes, or "" for nothing.
//
// The first blocks are the ones to recompute whole: their backward pass comes last, when the
// others have freed their activations. For the same reason, the last of them keep their core's
// results. Attention goes before recurrent mixers, because its cost grows with the length.
func (p *Plan) recomputeKinds() []Recompute {
	list, first := make([]Recompute, p.Model.Layers), p.firstTrainedBlock()
	end := first + min(p.RecomputeBlocks, len(list)-first)
	if p.RecomputeBlocks == 0 && p.Recompute == RecomputeBlock {
		end = len(list)
	}
	for l := first; l < len(list); l++ {
		if l < end {
			list[l] = RecomputeBlock
		} else if p.Recompute == RecomputeSelective || p.Recompute == RecomputeBlock {
			list[l] = RecomputeSelective
		}
	}
	left := p.KeepAttention
	for _, attends := range []bool{true, false} {
		for l := end - 1; l >= first && left > 0; l-- {
			if mixer := p.Model.Sublayers(l)[0]; mixer.CoreWidth > 0 && (mixer.ContextFLOPs > 0) == attends {
				list[l], left = recomputeAroundCore, left-1
			}
		}
	}
	return list
}

// offloadsInput reports whether a block's input waits in host memory. first is firstTrainedBlock.
// The last block's stays, because it would have to be fetched as soon as it was stored.
func (p *Plan) offloadsInput(layer, first int) bool {
	return p.OffloadActivations && first <= layer && layer < p.Model.Layers-1
}

// storeInput emits the copy of the current block's input to host memory, and returns that copy.
func (b *builder) storeInput(x device.Tensor) device.Tensor {
	stored := b.Value("input on the host", x.Type, int(x.Len))
	b.plan.offload(true, stored)
	defer b.on(Reducing)()
	b.Emit(storeInputCut, &device.Copy{Src: x, Dst: stored, N: int(x.Len)})
	return stored
}

// fetchInput emits the copy of a block's stored input back to the device, and returns that copy.
// It overlaps the backward pass of the current block, which is the one above.
func (b *builder) fetchInput(layer int, stored device.Tensor) device.Tensor {
	defer func(unit int) { b.unit = unit }(b.unit)
	b.unit = 1 + layer
	x := b.Value("input on the device", stored.Type, int(stored.Len))
	defer b.on(Gathering)()
	b.Emit(fetchInputCut, &device.Copy{Src: stored, Dst: x, N: int(x.Len)})
	return x
}

// endOfNextBlock returns the last step of the block that computes after the store at step i.
// The input keeps its memory until then, so that computation does not wait for the copy.
func endOfNextBlock(steps []Step, i int) (end int) {
	for end = i; end+1 < len(steps); end++ {
		if next := &steps[end+1]; next.Stream == Computing && next.Unit != steps[i].Unit+1 {
			break
		}
	}
	return end
}
