package reward

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/training/score"
)

const (
	minStep           = 100 * time.Millisecond // twice MIN_STEP in tools.py
	interruptInterval = time.Second            // for an interrupted tool to clean up
)

// interruptGrace is how long a tool may outlast its timeout before Python is killed. Tests shorten it.
var interruptGrace = 10 * time.Second

// step is the worker's report that it begins to run a tool's code, or with an empty Tool that it has stopped.
type step struct {
	Tool      string
	Remaining float64 // seconds of the call's timeout; negative if it is overdue
}

// toolWatch enforces the timeouts of tools from outside Python, where no thread can run while a tool holds the GIL.
type toolWatch struct {
	mu            sync.Mutex
	tool          string    // whose code is running, if any
	since         time.Time // of the last step or request
	deadline      time.Time // of the running tool
	nextInterrupt time.Time
	stuck         string // the first tool that exceeded interruptGrace
}

func (w *toolWatch) record(s step) {
	w.mu.Lock()
	defer w.mu.Unlock()
	remaining := time.Duration(s.Remaining * float64(time.Second))
	w.tool, w.since = s.Tool, time.Now()
	w.deadline, w.nextInterrupt = w.since.Add(remaining), w.since.Add(max(remaining, minStep))
	if remaining < -interruptGrace && w.stuck == "" { // an asynchronous tool that ignores its cancellation
		w.stuck = s.Tool
	}
}

// expectStep notes that a request was sent, after which an idle worker must report a step.
func (w *toolWatch) expectStep() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = time.Now()
}

// check reports whether to interrupt the worker now, or returns an error if that has failed. calls are the
// caller's, which it blames if the worker hangs between steps.
func (w *toolWatch) check(calls []score.ToolCall, timeout time.Duration) (interrupt bool, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch now := time.Now(); {
	case w.stuck != "":
	case w.tool == "" && now.Sub(w.since) > timeout+interruptInterval+interruptGrace:
		w.stuck = toolNames(calls)
	case w.tool != "" && now.Sub(w.deadline) > interruptGrace:
		w.stuck = w.tool
	case w.tool != "" && now.After(w.nextInterrupt):
		w.nextInterrupt = now.Add(interruptInterval)
		return true, nil
	default:
		return false, nil
	}
	return false, fmt.Errorf("the tool %s could not be interrupted after %v, so python3 was killed; give its blocking call a time limit, do not catch BaseException, or raise train.grpo.tool_timeout", w.stuck, timeout)
}

// suspect names the tool whose code is running, or else those of calls.
func (w *toolWatch) suspect(calls []score.ToolCall) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.tool != "" {
		return w.tool
	}
	return toolNames(calls)
}

// toolNames lists the first names, which are untrusted text from the model.
func toolNames(calls []score.ToolCall) string {
	var names []string
	for _, call := range calls[:min(len(calls), 4)] {
		names = append(names, text.Safef("%.80s", call.Name))
	}
	return strings.Join(names, " or ")
}
