package launcher

import (
	"sync/atomic"
	"time"
)

// heartbeat tracks when a peer's last message arrived. Time spent forwarding its messages does not count towards the
// timeout, because that delay is the reader's and not the peer's.
type heartbeat struct {
	last atomic.Int64 // nanoseconds since processStart
	busy atomic.Int32
}

var processStart = time.Now()

func newHeartbeat() *heartbeat {
	p := &heartbeat{}
	p.touch()
	return p
}

func (p *heartbeat) touch() { p.last.Store(int64(time.Since(processStart))) }

// whileBusy runs f, and treats the peer as alive for as long as f runs.
func (p *heartbeat) whileBusy(f func()) {
	p.busy.Add(1)
	f()
	p.touch()
	p.busy.Add(-1)
}

// age returns how long the peer had been silent at a tick of the pauseDetector. The current time would not do:
// if this process was paused since that tick, the pause would count as the peer's silence.
func (p *heartbeat) age(tick time.Time) time.Duration {
	if p.busy.Load() > 0 {
		return 0
	}
	return tick.Sub(processStart) - time.Duration(p.last.Load())
}

// pauseDetector detects that this process itself was not running for a while, as after SIGSTOP.
type pauseDetector struct {
	timing
	last time.Time
}

// tick must be called on every event, and at least once per heartbeat interval. It returns the length of a pause that
// exceeded the heartbeat timeout, or 0, and whether to check the peers' heartbeats now. After a shorter pause their
// messages may still be unread, so the check waits for the next event.
func (w *pauseDetector) tick() (paused time.Duration, checkPeers bool) {
	now := time.Now()
	gap := now.Sub(w.last)
	w.last = now
	if gap > w.timeout {
		return gap, false
	}
	return 0, gap < 3*w.interval
}

// trySend queues a message without blocking, and reports false if the queue is full.
func trySend[M any](queue chan<- M, m M) bool {
	select {
	case queue <- m:
		return true
	default:
		return false
	}
}

// send writes the messages from queue, and the heartbeat message beat once per interval. It returns when queue or done
// is closed, or a write fails.
func send[M any](done <-chan struct{}, queue <-chan M, interval time.Duration, beat M, write func(M) error) error {
	ticks := time.NewTicker(interval)
	defer ticks.Stop()
	for {
		m := beat
		select {
		case <-done:
			return nil
		case next, more := <-queue:
			if !more {
				return nil
			}
			m = next
		case <-ticks.C:
		}
		if err := write(m); err != nil {
			return err
		}
	}
}
