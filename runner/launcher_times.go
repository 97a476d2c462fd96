package runner

import (
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/record"
)

// phaseTimer divides an attempt's wall time among progress.Phases. It follows rank 0, except that
// all ranks wait for the node that downloads longest.
type phaseTimer struct {
	since       time.Time
	current     string // of rank 0
	downloading map[int]bool
	times       []record.Phase // updated in place
}

func newPhaseTimer(now time.Time) *phaseTimer {
	t := &phaseTimer{since: now, current: progress.Startup, downloading: map[int]bool{}}
	for _, name := range progress.Phases {
		t.times = append(t.times, record.Phase{Name: name})
	}
	return t
}

func (t *phaseTimer) observe(now time.Time, rank int, e event) {
	switch {
	case e.Eval != nil && t.current == progress.Training: // the loop reports an evaluation only at its end
		t.charge(now, progress.Evaluation)
	case e.Step != nil, e.ended:
		t.flush(now)
	case slices.Contains(progress.Phases, e.TimedPhase):
		t.flush(now)
		delete(t.downloading, rank)
		if e.TimedPhase == progress.Download {
			t.downloading[rank] = true
		}
		if rank == 0 {
			t.current = e.TimedPhase
		}
	}
}

// flush charges the time up to now to the current phase.
func (t *phaseTimer) flush(now time.Time) {
	if len(t.downloading) > 0 {
		t.charge(now, progress.Download)
	} else {
		t.charge(now, t.current)
	}
}

func (t *phaseTimer) charge(now time.Time, phase string) {
	t.times[slices.Index(progress.Phases, phase)].Seconds += now.Sub(t.since).Seconds()
	t.since = now
}
