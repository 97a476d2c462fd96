package fsdp

import (
	"time"

	"github.com/gofsdp/gofsdp/device"
)

// monitoredStream is an asynchronous stream, as on a GPU, that reports the start and end of its
// operations after the fact.
type monitoredStream interface {
	device.Stream
	Monitor(progressObserver)
	// SetTiming turns device-side timing on or off for the whole device. It times each launch, which
	// may be a CUDA graph, or each operation if perOperation is set.
	SetTiming(on, perOperation bool)
}

// progressObserver is an alias so that package cuda can name the same type.
type progressObserver = interface {
	BeginAt(time.Time)
	EndAt(time.Time)
	Fail()
}

// monitor starts recording s, with a ring large enough for an entire program to be pending.
func (r *ring) monitor(s monitoredStream, p *Plan) {
	size := ringLen
	for _, prog := range p.Programs() {
		size = max(size, len(prog.Steps)+maxRecentOps)
	}
	r.mu.Lock()
	r.stream = s
	r.slots = make([]ringEntry, size)
	r.polled = true
	r.mu.Unlock()
	s.Monitor(r)
}

func (r *ring) setTiming(on, perOperation bool) {
	if s, ok := r.stream.(monitoredStream); ok {
		s.SetTiming(on, perOperation)
		r.mu.Lock()
		r.polled = !on
		r.mu.Unlock()
	}
}

// A GPU's compute time is sampled in one of every sampleInterval steps, starting after its CUDA
// graphs have been captured. The interval is prime so that it does not align with evaluations. The
// first interval is sampled more often, so that straggler detection in a short run does not depend
// on one step.
const sampleAfter, earlyInterval, sampleInterval = 3, 7, 53

// ComputeTime returns the total time that the compute stream has spent in operations
// other than collectives. Call it between steps, while the engine is idle. On a
// GPU it grows only in traced steps and in those that SampleNextStep chooses.
func (f *Flight) ComputeTime() time.Duration {
	r := &f.rings[Computing]
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.computeTime
}

// SampleNextStep turns a GPU's timing on if the next step is in the sample, and otherwise off. Call it once
// before each step, while the engine is idle.
func (f *Flight) SampleNextStep() {
	r := &f.rings[Computing]
	r.mu.Lock()
	r.steps++
	early := r.steps < sampleInterval && r.steps%earlyInterval == sampleAfter
	sample := early || r.steps%sampleInterval == sampleAfter
	change := r.traced == nil && sample == r.polled
	r.mu.Unlock()
	if change {
		r.setTiming(sample, false)
	}
}

// BeginAt implements progressObserver.
func (r *ring) BeginAt(t time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.current(); s != nil {
		if s.part++; s.part == 1 {
			s.begun = t.Sub(r.epoch)
		}
	}
}

// EndAt implements progressObserver.
func (r *ring) EndAt(t time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.current(); s != nil && s.part == s.parts {
		s.ended = t.Sub(r.epoch)
		r.finishIfLastPart(s)
	}
}

// Fail implements progressObserver. It marks no operation, because a GPU does not
// report which one faulted.
func (r *ring) Fail() { r.failed.Store(true) }
