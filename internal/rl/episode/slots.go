package episode

import (
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/rl/endpoint"
)

// slot is a KV cache. It stays with its episode between calls, since the next one probably continues its tokens.
type slot struct {
	owner  *endpoint.Session // nil before its first call
	call   *endpoint.Call    // nil while it is parked
	parked time.Time
}

// slotTable assigns calls to slots.
type slotTable struct {
	slots   []slot
	stalled bool // since the last call that found a slot without taking another episode's
}

// assign gives a slot to one of the waiting calls, and returns both indexes, or -1 if none can start.
func (t *slotTable) assign(waiting []*endpoint.Call) (call, index int) {
	call, index = t.choose(waiting)
	if call >= 0 {
		t.slots[index] = slot{owner: waiting[call].Session, call: waiting[call]}
	}
	return call, index
}

func (t *slotTable) choose(waiting []*endpoint.Call) (call, index int) {
	if len(waiting) == 0 {
		t.stalled = false
		return -1, 0
	}
	free, oldest := -1, -1
	isIdle := true
	for i, s := range t.slots {
		isIdle = isIdle && s.call == nil && time.Since(s.parked) >= endpoint.StallLimit
		if s.call != nil {
			continue
		}
		if own := slices.IndexFunc(waiting, func(c *endpoint.Call) bool { return c.Session == s.owner }); own >= 0 {
			t.stalled = false
			return own, i
		}
		if free < 0 && (s.owner == nil || s.owner.HasEnded()) {
			free = i
		}
		if oldest < 0 || s.parked.Before(t.slots[oldest].parked) {
			oldest = i
		}
	}
	// The members of a group start together, so that they share their prompt.
	first := slices.Index(waiting, slices.MinFunc(waiting, func(a, b *endpoint.Call) int { return a.Session.Index - b.Session.Index }))
	t.stalled = free < 0 && (t.stalled || isIdle)
	switch {
	case free >= 0:
		return first, free
	case t.stalled && oldest >= 0:
		return first, oldest
	}
	return -1, 0
}

// release parks a slot, and returns the call that it had.
func (t *slotTable) release(index int) *endpoint.Call {
	s := &t.slots[index]
	c := s.call
	s.call = nil
	s.parked = time.Now()
	return c
}
