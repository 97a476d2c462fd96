package runner

import (
	"fmt"
	"sync/atomic"
	"time"
)

// watchdog detects a phase that stops making progress, which heartbeats cannot: they
// continue while a rank is blocked on a disk. A nil watchdog does nothing.
type watchdog struct {
	phase   atomic.Value // string; empty while the rank is not watched
	waiting atomic.Bool  // at a barrier, where the peers' watchdogs apply
	idle    atomic.Int32 // checks since the last progress
	done    chan struct{}
}

// stallChecks divides the timeout. Counting checks, not time, keeps a suspended
// machine from looking like a stall.
const stallChecks = 20

func startWatchdog(timeout time.Duration, stalled func(error)) *watchdog {
	if timeout < stallChecks {
		return nil
	}
	w := &watchdog{done: make(chan struct{})}
	go func() {
		for {
			select {
			case <-w.done:
				return
			case <-time.After(timeout / stallChecks):
			}
			if phase, _ := w.phase.Load().(string); phase != "" && !w.waiting.Load() && w.idle.Add(1) > stallChecks {
				stalled(fmt.Errorf("the %s phase made no progress for %v; check the node's disk and network, or raise run.processes.stall_timeout", phase, timeout))
				return
			}
		}
	}()
	return w
}

// enter starts watching a phase; "" suspends the watchdog.
func (w *watchdog) enter(phase string) {
	if w != nil {
		w.tick()
		w.phase.Store(phase)
	}
}

func (w *watchdog) setWaiting(waiting bool) {
	if w != nil {
		w.tick()
		w.waiting.Store(waiting)
	}
}

func (w *watchdog) tick() {
	if w != nil {
		w.idle.Store(0)
	}
}

func (w *watchdog) stop() {
	if w != nil {
		close(w.done)
	}
}
