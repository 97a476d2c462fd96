package pyworker

import (
	"cmp"
	"fmt"
	"sync"
	"time"
)

const (
	minStep           = 100 * time.Millisecond // twice MIN_STEP in scheduler.py
	interruptInterval = time.Second            // for an interrupted tool to clean up
)

// InterruptGrace is how long a tool may outlast its timeout before Python is killed. Tests shorten it.
var InterruptGrace = 10 * time.Second

// step is the worker's report that it begins to run a tool's code, or with an empty Tool that it has stopped.
type step struct {
	Tool      string
	Call      int     // the number that marks its processes; 0 for a task that a finished call left behind
	Protected bool    // a stop must not kill those processes
	Remaining float64 // seconds of the call's timeout; negative if it is overdue
}

// toolWatch enforces the timeouts of tools from outside Python, where no thread can run while a tool holds the GIL.
type toolWatch struct {
	mu            sync.Mutex
	current       step      // the zero value between steps
	since         time.Time // of the last step or request
	deadline      time.Time // of the running tool
	nextInterrupt time.Time
	stuck         string // the first tool that exceeded InterruptGrace
}

func (w *toolWatch) record(s step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	remaining := time.Duration(s.Remaining * float64(time.Second))
	w.current, w.since = s, time.Now()
	w.deadline, w.nextInterrupt = w.since.Add(remaining), w.since.Add(max(remaining, minStep))
	if remaining < -InterruptGrace && w.stuck == "" { // an asynchronous tool that ignores its cancellation
		w.stuck = s.Tool
	}
}

// expectStep notes that a request was sent, after which an idle worker must report a step.
func (w *toolWatch) expectStep() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Now()
}

// check returns the step to interrupt now, if any, or an error if that has failed. r is the caller's request,
// which it blames if the worker hangs between steps.
func (w *toolWatch) check(r Request, limit Limit) (overdue *step, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch now, tool := time.Now(), w.current.Tool; {
	case w.stuck != "":
	case tool == "" && now.Sub(w.since) > limit.Timeout+interruptInterval+InterruptGrace:
		w.stuck = cmp.Or(limit.Tools, r.Op())
	case tool != "" && now.Sub(w.deadline) > InterruptGrace:
		w.stuck = tool
	case tool != "" && now.After(w.nextInterrupt):
		w.nextInterrupt = now.Add(interruptInterval)
		return new(w.current), nil
	default:
		return nil, nil
	}
	subject := w.stuck
	if limit.Tools != "" {
		subject = "the tool " + subject
	}
	return nil, fmt.Errorf("%s could not be interrupted after %v, so python3 was killed; "+
		"give its blocking call a time limit, do not catch BaseException, or raise %s", subject, limit.Timeout, limit.Key)
}

// running returns the worker's last known step.
func (w *toolWatch) running() step {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.current
}
