package episode

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
)

// CodeError reports a failure of the user's tools, environment or rewards. All ranks get one together,
// and can still run collectives.
type CodeError struct {
	Err error // nil on all ranks but the one that reports the cause
}

func (e *CodeError) Error() string {
	if e.Err == nil {
		return "a tool or reward function failed on another rank"
	}
	return e.Err.Error()
}

func (e *CodeError) Unwrap() error { return e.Err }

// pollInterval is the longest that a rank waits in a collective for another rank's Python.
const pollInterval = 100 * time.Millisecond

// The states that ranks exchange in Await, by rising precedence.
const (
	callDone float64 = iota
	callRunning
	callFailed
	callCanceled
)

// Await runs call in the background until it has returned on all ranks, or failed on any, which gives a CodeError.
// The ranks exchange their states meanwhile, so a slow call causes no collective timeout, and a lost rank still does.
func Await(ctx context.Context, e *fsdp.Engine, call func(context.Context) error) error {
	var failure error
	done := make(chan struct{})
	calling, cancel := context.WithCancel(ctx)
	defer func() { cancel(); <-done }()
	go func() {
		defer close(done)
		failure = call(calling)
	}()
	for rank := e.Plan.Rank; ; progress.Tick(ctx) {
		states := make([]float64, e.Plan.Mesh.Size())
		select {
		case <-done:
			if failure != nil {
				states[rank] = callFailed
			}
		case <-time.After(pollInterval):
			states[rank] = callRunning
		}
		if ctx.Err() != nil {
			states[rank] = callCanceled
		}
		if err := e.Sum(states); err != nil {
			return fmt.Errorf("waiting for Python: %w", err)
		}
		switch slices.Max(states) {
		case callDone:
			return nil
		case callCanceled:
			return cmp.Or(ctx.Err(), context.Canceled)
		case callFailed:
			if slices.Index(states, callFailed) == rank {
				return &CodeError{failure}
			}
			return &CodeError{}
		}
	}
}
