package fsdp

import (
	"cmp"
	"slices"
	"time"
)

// initialTraceCap is the initial capacity, in operations, of each stream's trace. It grows as
// needed.
const initialTraceCap = 4 * ringLen

// TracedStream holds the operations that a stream finished during a trace.
type TracedStream struct {
	Name string // as in FlightStream
	Ops  []TracedOp
}

// TracedOp is a finished operation in a trace.
type TracedOp struct {
	FlightOp
	FLOPs int64
	// Came is when the first part of a multi-part collective finished. Over shared memory, that is
	// when the last rank arrived. It is zero for other operations.
	Came time.Time
	// After lists the operations on other streams that this one depended on, if they finished during
	// the trace.
	After []TracedRef
}

// TracedRef identifies an operation by its indices in the result of Traced.
type TracedRef struct{ Stream, Op int }

// Trace records every operation, at about 100 bytes each, until Traced is called.
// On a GPU, both must be called while the engine is idle.
func (f *Flight) Trace() {
	f.rings[Computing].setTiming(true, true)
	for i := range f.rings {
		r := &f.rings[i]
		r.mu.Lock()
		r.traced = make([]ringEntry, 0, initialTraceCap)
		r.mu.Unlock()
	}
}

// Traced ends a trace and returns each stream's finished operations in execution order. It omits
// idle streams, and operations that were skipped after a failure.
func (f *Flight) Traced() (all []TracedStream) {
	f.rings[Computing].setTiming(false, false)
	p := f.plan.Load()
	for i := range f.rings {
		r := &f.rings[i]
		r.mu.Lock()
		kept, at := r.traced, r.completed
		r.traced = nil
		r.mu.Unlock()
		s := TracedStream{Name: ringName(i)}
		for k, slot := range kept {
			if slot.begun == 0 {
				continue
			}
			op := TracedOp{FlightOp: f.describe(p, slot), FLOPs: slot.op.Cost().FLOPs}
			op.Number = at - int64(len(kept)-k)
			if slot.firstPartEnded > 0 {
				op.Came = f.began.Add(slot.firstPartEnded)
			}
			s.Ops = append(s.Ops, op)
		}
		if len(s.Ops) > 0 {
			all = append(all, s)
		}
	}
	if p != nil {
		p.findWaits(all)
	}
	return all
}

// findWaits fills in TracedOp.After. A program's steps are launched in order, so a dependency on a
// step refers to that step's most recent launch.
func (p *Plan) findWaits(all []TracedStream) {
	type launch struct {
		TracedRef
		*TracedOp
	}
	var launches []launch
	for s := range all {
		if all[s].Name == ringName(replays) { // replayed operations have no dependencies
			continue
		}
		for i := range all[s].Ops {
			launches = append(launches, launch{TracedRef{s, i}, &all[s].Ops[i]})
		}
	}
	slices.SortStableFunc(launches, func(a, b launch) int {
		return cmp.Or(a.Queued.Compare(b.Queued), cmp.Compare(a.Step, b.Step))
	})
	type place struct {
		program string
		step    int
	}
	programs, last := map[string]*Program{}, map[place]TracedRef{}
	for _, prog := range p.Programs() {
		programs[prog.Name] = prog
	}
	for _, l := range launches {
		prog := programs[l.Program]
		if prog == nil {
			continue
		}
		for _, w := range prog.Steps[l.Step].Waits {
			if ref, ok := last[place{l.Program, w}]; ok {
				l.After = append(l.After, ref)
			}
		}
		last[place{l.Program, l.Step}] = l.TracedRef
	}
}
