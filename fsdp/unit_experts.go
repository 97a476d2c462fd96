package fsdp

import (
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// NF4 implements model.Emitter.
func (b *builder) NF4(param string) (codes, absmax device.Tensor) {
	s := b.plan.slot(param)
	if stored := b.plan.states[s.Unit].locate(s, b.vectors(s)); len(stored) == 2 {
		return stored[0], stored[1]
	}
	return codes, absmax
}

// feedCounted marks the padding, which the experts' loads leave out: the rows after a sequence's
// last target. They all choose the same experts.
func (e *Engine) feedCounted(targets []int32) {
	p := e.Plan
	if p.in.Counted.Absent() {
		return
	}
	if !p.unorderedTargets.Absent() {
		copy(e.mail(p.unorderedTargets).I32(), targets)
	}
	counted, state := e.mail(p.in.Counted).I32(), int32(-1)
	for row, target := range slices.Backward(targets) {
		if target >= 0 {
			state = 0
		}
		counted[row] = state
		if e.layout.indexInSequence(row) == 0 {
			state = -1
		}
	}
}

// addLoads adds the experts' rows in the last micro-batch to the totals.
func (e *Engine) addLoads() {
	if !e.Plan.loads.Absent() {
		for i, rows := range e.mail(e.Plan.loads).I32() {
			e.loads[i%len(e.loads)] += int64(rows)
		}
	}
}

// BusiestExpertLoad returns the largest ratio of an expert's rows to the mean in its block, over
// this rank's training micro-batches so far. The last block counts only rows with a target. It is 0
// for a dense model, and before training.
func (e *Engine) BusiestExpertLoad() (load float64) {
	for block := range slices.Chunk(e.loads, max(e.Plan.Model.Experts.Count, 1)) {
		var total int64
		for _, rows := range block {
			total += rows
		}
		load = max(load, float64(slices.Max(block))*float64(len(block))/float64(max(total, 1)))
	}
	return load
}
