package submit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/ray"
)

const (
	minPoll, maxPoll = 200 * time.Millisecond, 2 * time.Second
	outageTimeout    = 30 * time.Second // how long the dashboard may be unreachable
	// Each poll transfers the whole log, so long logs are polled less often.
	logBytesPerSecond = 128 << 10
)

// Errors of Stream.
var (
	ErrUnknownJob  = errors.New("the head restarted or the job was deleted")
	ErrUnreachable = errors.New("lost contact with the Ray head")
)

// Follow copies the job's log to out until the job ends, and returns an error
// with the job's exit code. If ctx ends first, the job keeps running.
func (j Job) Follow(ctx context.Context, out io.Writer) error {
	state, err := j.Stream(ctx, out, new(string))
	if err != nil {
		if ctx.Err() != nil {
			fmt.Fprintf(out, "detached; Ray job %s is still running\n", j.ID)
			j.PrintCommands(out)
		}
		return j.withAdvice(err)
	}
	return j.Result(state)
}

// Stream copies the job's log to out until the job ends, and returns its final state.
// printed holds the log so far, so that a later call continues where this one stopped.
//
// It polls, because Ray's log WebSocket lags by seconds and closes in the same
// way whether the job ended or its node was lost.
func (j Job) Stream(ctx context.Context, out io.Writer, printed *string) (ray.Job, error) {
	var due time.Time
	var logErr error
	state, err := j.wait(ctx, func(state ray.Job) error {
		if state.Status == ray.Pending || !state.Status.Done() && time.Now().Before(due) {
			return nil
		}
		var log string
		if log, logErr = j.Client.Logs(ctx, j.ID); logErr != nil {
			return nil // the next poll catches up
		}
		if !state.Status.Done() {
			log = log[:strings.LastIndexByte(log, '\n')+1]
		}
		_, err := io.WriteString(out, thirdparty.WithoutRayLines(newText(*printed, log)))
		*printed, due = log, time.Now().Add(time.Duration(len(log))*time.Second/logBytesPerSecond)
		return err
	})
	if err != nil {
		return state, err
	}
	if logErr != nil && state.ExitCode != nil { // otherwise the result explains it
		fmt.Fprintf(out, "cannot read the end of the log: %v\nRay reports: %s\n", logErr, strings.TrimSpace(state.Message))
	}
	if state.Status == ray.Stopped {
		fmt.Fprintf(out, "Ray job %s was stopped\n", j.ID)
	}
	return state, nil
}

// withAdvice adds the next step to ErrUnreachable.
func (j Job) withAdvice(err error) error {
	if !errors.Is(err, ErrUnreachable) {
		return err
	}
	return fmt.Errorf("%w\nIf the head died, the run has ended and the workers stop by themselves.\n"+
		"If only this connection broke, reattach: %s", err, j.command("logs", "--follow"))
}

// FollowOrStop is like Follow, but stops the job when ctx ends, and then follows it for
// at most timeout.
func (j Job) FollowOrStop(ctx context.Context, out io.Writer, timeout time.Duration) error {
	following, detach := context.WithCancel(context.WithoutCancel(ctx))
	defer detach()
	defer context.AfterFunc(ctx, func() {
		time.AfterFunc(timeout, detach)
		if j.Client.Stop(following, j.ID) != nil {
			detach() // Follow prints the command that stops it
		}
	})()
	err := j.Follow(following, out)
	return cmp.Or(context.Cause(ctx), err)
}

// wait polls until the job ends, and calls observe with every state, the last included.
func (j Job) wait(ctx context.Context, observe func(ray.Job) error) (ray.Job, error) {
	start := time.Now()
	for contact := start; ; {
		state, err := j.Client.Job(ctx, j.ID)
		switch {
		case ctx.Err() != nil:
			return state, ctx.Err()
		case err == nil:
			contact = time.Now()
			if err := observe(state); err != nil || state.Status.Done() {
				return state, err
			}
		case StatusCode(err) == http.StatusNotFound:
			return state, exit.WithCode(fmt.Errorf("the Ray cluster at %s no longer has job %s: %w",
				j.Client.Address, j.ID, ErrUnknownJob), exit.Lost)
		case time.Since(contact) >= outageTimeout:
			return state, exit.WithCode(fmt.Errorf("%w at %s: %v", ErrUnreachable, j.Client.Address, err), exit.Lost)
		}
		_ = progress.Sleep(ctx, min(max(time.Since(start)/50, minPoll), maxPoll)) // the next poll sees a cancellation
	}
}

// Result converts the final state of the job to an error with its exit code.
func (j Job) Result(state ray.Job) error {
	switch code := state.ExitCode; {
	case state.Status == ray.Succeeded:
		return nil
	case state.Status == ray.Stopped:
		return exit.WithCode(fmt.Errorf("job %s was stopped", j.ID), exit.Terminated)
	case code == nil || *code == 0:
		if err := InstallError(state.Message); err != nil {
			return err
		}
		// The message may be a long traceback: a summary first, the cause last.
		lines := strings.Split(strings.TrimSpace(state.Message), "\n")
		if len(lines) > 2 {
			lines = []string{lines[0], strings.TrimSpace(lines[len(lines)-1])}
		}
		if thirdparty.RayStartTimedOut(state.Message) {
			lines = append(lines, "That time includes installing any packages; check that the head reaches the package index, or use an image that has them.")
		}
		return exit.WithCode(fmt.Errorf("job %s failed in Ray: %s", j.ID, strings.Join(lines, "\n")), exit.Lost)
	case *code < 0:
		return exit.WithCode(fmt.Errorf("the launcher of job %s was killed by signal %d", j.ID, -*code), 128-*code)
	default:
		return exit.WithCode(fmt.Errorf("job %s failed with exit code %d", j.ID, *code), *code)
	}
}

// newText returns the part of log that follows printed, an earlier copy of it.
func newText(printed, log string) string {
	if rest, ok := strings.CutPrefix(log, printed); ok {
		return rest
	}
	// Ray has dropped the start of a long log.
	anchor := printed[max(0, len(printed)-4096):]
	if i := strings.LastIndex(log, anchor); i >= 0 {
		return log[i+len(anchor):]
	}
	return log
}
