package fsdp

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
)

// State selects one of the fp32 tensors that the optimizer keeps per parameter.
type State int

// The optimizer's state. A rank holds the same range, Engine.Owned, of each.
const (
	MasterWeights State = iota
	FirstMoment
	SecondMoment
	// ComputeWeights are state only with weight deltas, where they lag behind the master weights.
	// They are read-only: to restore them, write them as MasterWeights, call Engine.Refresh, and
	// then write the master weights.
	ComputeWeights
	// SnapshotWeights and SnapshotComputeWeights are what Engine.SaveSnapshot copied.
	SnapshotWeights
	SnapshotComputeWeights

	numStates
)

// States lists what a checkpoint must hold to continue with the same bits.
func (o *Options) States() []State {
	states := []State{MasterWeights, FirstMoment, SecondMoment}
	if o.deltaBits() > 0 {
		states = append(states, ComputeWeights)
	}
	if o.Snapshot {
		states = append(states, SnapshotWeights)
	}
	if o.Snapshot && o.deltaBits() > 0 {
		states = append(states, SnapshotComputeWeights)
	}
	return states
}

// Exclusive returns a range of a parameter within Owned. Under every strategy the
// ranks' ranges partition the parameter, so that each element is saved once. The range of
// a frozen parameter is empty.
func (e *Engine) Exclusive(param string) (first, n int) {
	p := e.Plan
	s := p.slot(param)
	size := p.Units[s.Unit].Len / p.Mesh.Size()
	start := p.finestShardIndex(p.Rank) * size
	if p.Units[s.Unit].frozen {
		return 0, 0
	}
	if p.Units[s.Unit].kind == stageBlock {
		return e.Owned(param)
	}
	return s.within(extent{start, start + size})
}

// ReadState is like ReadOwned, but reads any State.
func (e *Engine) ReadState(s State, param string, first int, dst []float32) error {
	if err := e.read(e.owned(s, param, first, len(dst)), dst); err != nil {
		return fmt.Errorf("fsdp: reading %s: %w", param, err)
	}
	return nil
}

// WriteState is like WriteOwned, but writes any State except ComputeWeights.
func (e *Engine) WriteState(s State, param string, first int, src []float32) (err error) {
	if s == ComputeWeights {
		return fmt.Errorf("fsdp: the compute weights of %s are read-only", param)
	}
	slot := e.Plan.slot(param)
	if frozen, ok := e.Plan.states[slot.Unit].(*frozenUnit); ok && s == MasterWeights {
		e.mustOwn(param, first, len(src))
		err = frozen.write(e, slot, first, src)
	} else {
		err = e.write(e.owned(s, param, first, len(src)), src)
	}
	if err != nil {
		return fmt.Errorf("fsdp: writing %s: %w", param, err)
	}
	return nil
}

// HostState returns the Owned range of a parameter's state in place, or nil if the host
// cannot address it. Use it only between steps.
func (e *Engine) HostState(s State, param string) []float32 {
	first, n := e.Owned(param)
	if n == 0 || s == ComputeWeights {
		return nil
	}
	t := e.owned(s, param, first, n)
	if !e.onHost(t) {
		return nil
	}
	return e.at(t).F32()
}

func (e *Engine) onHost(t device.Tensor) bool {
	return e.arenas[e.Plan.Buffers[t.Buf-1].In].Host != nil
}
