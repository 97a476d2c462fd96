package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/launcher"
	"github.com/gofsdp/gofsdp/record"
)

// eventBacklog is the number of events that may wait for a slow disk before the
// launcher, which also checks heartbeats, has to wait too.
const eventBacklog = 1 << 16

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
	type report struct {
		rank int
		data string
	}
	reports := make(chan report, eventBacklog)
	job.OnReport = func(rank int, _, data string) { reports <- report{rank, data} }
	var recordErr error
	var writer sync.WaitGroup
	writer.Go(func() {
		for r := range reports {
			var e event
			err := json.Unmarshal([]byte(r.data), &e)
			if err == nil {
				err = c.handle(r.rank, e)
			}
			if err != nil && recordErr == nil {
				recordErr = err
				stop(err)
			}
		}
	})
	outcome, err := launcher.Run(ctx, job)
	close(reports)
	writer.Wait()
	if err = cmp.Or(err, recordErr); err != nil || outcome.Code == 0 {
		return err
	}
	if cause := context.Cause(ctx); cause != nil && outcome.Reason == cause.Error() {
		return exit.WithCode(cause, outcome.Code)
	}
	// An input error is not a property of the rank that happened to find it first.
	var errs []error
	for _, message := range c.inputErrors[outcome.Rank] {
		errs = append(errs, errors.New(message))
	}
	return exit.WithCode(cmp.Or(errors.Join(errs...), errors.New(outcome.Reason)), outcome.Code)
}

func (c *coordinator) job() (job launcher.Job, err error) {
	s, o, dir := c.spec, c.options, c.dir.Path()
	scaling := s.Config.Scaling
	job = launcher.Job{
		Settings: s.Config.Run.Processes, Run: filepath.Base(dir), Attempt: c.attempt().Number, Dir: dir, Serve: s.ResumeDir,
		Nodes: scaling.Nodes, Ranks: scaling.Workers / scaling.Nodes, Mesh: meshOf(scaling).String(),
		Cluster: o.Placer, Stdout: o.Stdout, Stderr: o.Stderr,
	}
	switch {
	case s.Cluster:
		s.Dir, s.Defaults = dir, forwardedEnvironment()
		s.Launcher, _ = os.Hostname() // only for messages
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
	job.Config, err = json.Marshal(s)
	return job, err
}

// childVariable is set for local agents. Checking it keeps a program that does not
// dispatch to Agent from starting itself without end.
const childVariable = "GOFSDP_CONTROL"
