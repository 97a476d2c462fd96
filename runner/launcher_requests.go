package runner

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// What a rank can request from the launcher. Some requests are followed by a space and a step.
const (
	requestState   = "state"   // the attempt's savedWork, compressed
	requestListing = "listing" // the run's fetch.Listing, compressed
	requestHistory = "history" // the content of history.File, if the resumed run has one
	requestRestart = "restart" // not empty if a restart from the checkpoint of that step follows this attempt
	requestVacate  = "vacate"  // empties model/ for the export of that step
)

// answer serves a rank's request, once all earlier events are recorded. ctx ends when the launcher is asked to stop.
func (c *coordinator) answer(ctx context.Context, request string) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	name, argument, _ := strings.Cut(request, " ")
	step, _ := strconv.Atoi(argument)
	switch name {
	case requestListing:
		return c.listing, nil
	case requestHistory:
		return c.readHistory(ctx)
	case requestVacate:
		return nil, c.storage.vacate(context.WithoutCancel(ctx), modelDir, step)
	case requestRestart:
		// The ranks were stopped, and not by the launcher: that is an eviction.
		if ctx.Err() != nil || !c.restarts.allowed() || c.checkpoints.newest != step {
			return nil, nil
		}
		c.restarts.exportSkipped = true
		return []byte("yes"), nil
	}
	return nil, fmt.Errorf("unknown request %q; run the same gofsdp binary on all machines", request)
}

// answerAfter is answer on the goroutine that works off queue. call ends with the rank's connection.
func (c *coordinator) answerAfter(ctx, call context.Context, queue chan<- func(), request string) ([]byte, error) {
	var answer []byte
	done := make(chan error, 1)
	queue <- func() {
		var err error
		answer, err = c.answer(ctx, request)
		done <- err
	}
	select {
	case err := <-done:
		return answer, err
	case <-call.Done():
		return nil, call.Err()
	}
}
