package fsdp

import "github.com/gofsdp/gofsdp/device"

// unitState is how a rank holds a unit from step to step: as a trainedUnit, frozenUnit or remoteUnit.
// The compute weights are one or more flat vectors, which are sharded and gathered in the same way.
type unitState interface {
	// shards returns this rank's persistent shard of each vector.
	shards(p *Plan) []device.Tensor
	// inPlace reports whether the shards are replicated where kernels read them, and so need no
	// all-gather or copy.
	inPlace(p *Plan) bool
	// gather emits what makes the weights current, and sets b.weights unless they are present.
	gather(b *builder)
	// locate returns where a parameter is stored, given the unsharded vectors.
	locate(s Slot, vectors []device.Tensor) []device.Tensor
	// weight and grad implement model.Emitter.
	weight(b *builder, s Slot) device.Tensor
	grad(b *builder, s Slot) (t device.Tensor, accumulate bool)
	// owned returns the range of a parameter that this rank holds; see Engine.Owned.
	owned(p *Plan, s Slot) (first, n int)
	// forwardAccess returns, for the verifier, the persistent memory that a forward pass must
	// read, and what it may overwrite.
	forwardAccess(p *Plan) (reads, mayWrite []span)
}

// trainedUnit returns the state of a unit that is neither frozen nor remote.
func (p *Plan) trainedUnit(unit int) *trainedUnit { return p.states[unit].(*trainedUnit) }

// vectors returns the unsharded compute weights of a parameter's unit.
func (b *builder) vectors(s Slot) []device.Tensor {
	if state := b.plan.states[s.Unit]; state.inPlace(b.plan) {
		return state.shards(b.plan)
	}
	if b.weights[s.Unit] == nil {
		panic("fsdp: " + s.Name + " is used before its all-gather")
	}
	return b.weights[s.Unit]
}

// within returns the range of a parameter that is inside an extent of its unit.
func (s Slot) within(e extent) (first, n int) {
	from, to := max(s.Off, e.from), min(s.Off+s.Len(), e.to)
	if from >= to {
		return 0, 0
	}
	return from - s.Off, to - from
}
