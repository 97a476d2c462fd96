package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
	"github.com/gofsdp/gofsdp/launcher"
)

// eventBacklog is the number of events that may wait for a slow disk before the
// launcher, which also checks heartbeats, has to wait too.
const eventBacklog = 1 << 16

// exportBarrier holds the export until the launcher has handled the Started event, which
// would otherwise set the new model aside as that of an earlier attempt.
const exportBarrier = "export"

// launch runs the ranks as processes and records their events.
func (c *coordinator) launch(ctx context.Context) error {
	if c.dir == nil {
		if err := c.createDir(); err != nil {
			return err
		}
	}
	job, err := c.job()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	state, err := compressJSON(c.spec.savedWork)
	if err != nil {
		return err
	}
	started := make(chan struct{})
	job.Gate, job.GateKey = started, exportBarrier
	var recordErr error
	recordEvent := func(rank int, encoded []byte) {
		e, err := decodeEvent(encoded)
		if err == nil {
			err = c.handle(rank, e)
		}
		if e.Started {
			close(started)
		}
		if err != nil && recordErr == nil {
			recordErr = err
			stop(err)
		}
	}
	queue := make(chan func(), eventBacklog)
	job.OnReport = joinParts(func(rank int, encoded []byte) { queue <- func() { recordEvent(rank, encoded) } })
	job.OnRequest = func(call context.Context, request string) ([]byte, error) {
		if request == requestState {
			return state, nil
		}
		return c.answerAfter(ctx, call, queue, request)
	}
	var writer sync.WaitGroup
	writer.Go(func() {
		for work := range queue {
			work()
		}
	})
	outcome, err := runJob(ctx, job, func() {
		close(queue)
		writer.Wait()
	})
	if err != nil {
		return err
	}
	if recordErr != nil || outcome.Code == 0 {
		return recordErr
	}
	cause := context.Cause(ctx)
	if cause != nil && outcome.Rank < 0 && outcome.Code == exit.Code(ctx, stopCause(ctx)) &&
		outcome.Cause == exit.Cause(outcome.Code, cause) {
		return exit.WithCode(cause, outcome.Code)
	}
	// An input error is not a property of the rank that happened to find it first.
	var errs []error
	for _, message := range c.inputErrors[outcome.Rank] {
		errs = append(errs, errors.New(message))
	}
	return exit.WithCode(exit.WithCause(cmp.Or(errors.Join(errs...), errors.New(outcome.Reason)), outcome.Cause), outcome.Code)
}

// errLauncherBlocked means that a goroutine still owns the coordinator's state.
var errLauncherBlocked = errors.New("the launcher is blocked writing the run directory or its output; check the disk of run.storage_path")

// runJob runs job and then flush. Once the ranks have failed, it waits at most the stall
// timeout for pending writes: a hung disk may be the reason.
func runJob(ctx context.Context, job launcher.Job, flush func()) (launcher.Outcome, error) {
	var outcome launcher.Outcome
	var err error
	ended, done := make(chan launcher.Outcome, 1), make(chan struct{})
	job.OnEnd = func(o launcher.Outcome) { ended <- o }
	go func() {
		defer close(done)
		outcome, err = launcher.Run(ctx, job)
		flush()
	}()
	var failure launcher.Outcome
	var timeout <-chan time.Time
	for {
		select {
		case <-done:
			return outcome, err
		case failure = <-ended:
			if failure.Code != 0 && job.StallTimeout > 0 {
				timeout = time.After(job.StallTimeout)
			}
		case <-timeout:
			return failure, exit.WithCode(exit.WithCause(fmt.Errorf("%s; %w", failure.Reason, errLauncherBlocked),
				exit.CauseStallTimeout), exit.Hung)
		}
	}
}

func (c *coordinator) job() (job launcher.Job, err error) {
	s := c.spec
	o := c.options
	dir := c.dir.Path()
	scaling := s.Config.Scaling
	job = launcher.Job{
		Settings: s.Config.Run.Processes, Run: filepath.Base(dir), Attempt: c.attempt().Number, Dir: dir, Serve: s.Resume.Dir,
		Nodes: scaling.Nodes, Ranks: scaling.Workers / scaling.Nodes, Mesh: meshOf(scaling).String(),
		Cluster: o.Placer, Stdout: o.Stdout, Stderr: o.Stderr,
	}
	switch {
	case s.Cluster:
		s.Dir, s.Defaults = dir, forwardedEnvironment()
		s.Launcher, _ = os.Hostname() // only for messages
		s.ReservedBytes = evictionReserve(dir)
		if s.FreeBytes, err = record.FreeSpace(dir); err != nil {
			return job, err
		}
	case len(o.AgentCommand) > 0:
		job.Placer = launcher.Local{Command: o.AgentCommand, Stderr: o.Stderr}
	case os.Getenv(childVariable) != "":
		return job, errors.New("an agent process called runner.Train; main must call runner.Agent when its argument is \"agent\"")
	default:
		self, err := os.Executable()
		if err != nil {
			return job, err
		}
		job.Placer = launcher.Local{Command: []string{self, "agent"}, Stderr: o.Stderr}
	}
	if !s.Cluster {
		s.Binary = new(provenance.ThisBinary())
	}
	job.Config, err = s.encode()
	return job, err
}

// childVariable is set for local agents. Checking it keeps a program that does not
// dispatch to Agent from starting itself without end.
const childVariable = "GOFSDP_CONTROL"
