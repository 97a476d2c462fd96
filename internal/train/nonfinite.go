package train

import (
	"cmp"
	"errors"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/exit"
)

// CauseCode returns the code that the run's record.Outcome has as its Cause.
func (*NotFinite) CauseCode() string { return exit.CauseNotFinite }

// locate runs the step's micro-batches again, in search of the first operation
// whose result is not finite, and returns a NotFinite that says where. All ranks
// call it alike, and go through all of the replay: nobody waits for a rank that
// has found what it looked for. Of several that have, the one that met it first
// says so, as the others had it from there.
func (l *loop) locate(step int, scale float32) error {
	s := &search{Stream: device.NewNaNFinder(l.Device, l.Engine.Describe).NewStream("replay"), plain: l.Device.NewStream("replay's rest")}
	micro := 0
	for m := range l.stepper.MicroBatches {
		if err := l.Engine.Locate(l.source.microBatch(m), scale, m == 0, s); err != nil {
			return fmt.Errorf("step %d: %w", step+1, err)
		}
		if s.found != nil && micro == 0 {
			micro = m + 1
		}
	}
	p := l.Engine.Plan
	first, least := -1, math.Inf(1)
	for r := range p.Mesh.Size() {
		var position int64
		if r == p.Rank && s.found != nil {
			position = s.position()
		}
		at, err := l.Engine.Total(float64(position))
		if err != nil {
			return fmt.Errorf("step %d: %w", step+1, err)
		}
		if at > 0 && at < least {
			first, least = r, at
		}
	}
	switch first {
	case -1:
		return &NotFinite{Step: step + 1}
	case p.Rank:
		return &NotFinite{Step: step + 1, MicroBatch: micro, Where: s.found}
	}
	return &NotFinite{Step: step + 1, Elsewhere: true}
}

// search is the stream of a NaN finder that goes on after the first finding, by
// a plain one.
type search struct {
	device.Stream
	plain  device.Stream
	found  error
	failed error // otherwise

	// Both counts stop at the finding.
	collectives int64 // that have begun
	launched    int64 // operations since the last collective began
}

// BeginCollective is called by fsdp.Engine.Locate.
func (s *search) BeginCollective() {
	if s.found == nil {
		s.collectives, s.launched = s.collectives+1, 0
	}
}

// position orders the ranks' findings, and is positive and exact as a float64. Ranks may run different
// operations, but they run the same collectives, and only those pass a NaN to another rank.
func (s *search) position() int64 { return s.collectives<<26 + s.launched }

// Launch runs op.
func (s *search) Launch(op device.Op) {
	switch {
	case s.failed != nil:
		return
	case s.found != nil:
		s.plain.Launch(op)
		return
	}
	s.launched++
	s.Stream.Launch(op)
	if err := s.Stream.Sync(); errors.As(err, new(*device.NotFiniteError)) {
		s.found = err
	} else {
		s.failed = err
	}
}

// Sync returns what failed, but for the finding.
func (s *search) Sync() error { return cmp.Or(s.failed, s.plain.Sync()) }

// Observe implements device.Observable.
func (s *search) Observe(o device.Observer) {
	for _, stream := range []device.Stream{s.Stream, s.plain} {
		if seen, ok := stream.(device.Observable); ok {
			seen.Observe(o)
		}
	}
}
