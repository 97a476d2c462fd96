package decode

import (
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
)

// Timer ends generation before the forward pass that would exceed a limit. Its times are in seconds.
type Timer struct {
	Limit float64   // 0 means none
	Spent float64   // in all passes
	Last  time.Time // when the current pass began; zero before the first

	pass float64 // the duration of the previous pass
}

// Attach makes t limit g. The time since the last pass does not count.
func (t *Timer) Attach(g *Generator) {
	t.Last = time.Time{}
	g.Proceed = func([]Reply) (bool, error) { return t.allows(g.Engine) }
}

// allows reports whether every rank has time for one more pass. It is collective, and is called
// before each pass and after the last.
func (t *Timer) allows(e *fsdp.Engine) (bool, error) {
	if t.Limit == 0 {
		return true, nil
	}
	now := time.Now()
	if !t.Last.IsZero() {
		t.pass = now.Sub(t.Last).Seconds()
		t.Spent += t.pass
	}
	var late float64
	t.Last = now
	if t.Spent+t.pass > t.Limit {
		late = 1
	}
	late, err := e.Total(late)
	return late == 0 && err == nil, err
}
