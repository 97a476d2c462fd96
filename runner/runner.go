package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
)

// Options control how a run is started. The zero value trains on this machine and
// prints nothing.
type Options struct {
	// Placer starts the agents on a cluster. If nil, all nodes are on this machine.
	Placer launcher.ClusterPlacer
	// Ray describes the Ray job, if any, that this process runs in. It is only recorded.
	Ray *RayJob
	// AgentCommand starts a local process that calls Agent. The default is this
	// executable with the argument "agent".
	AgentCommand []string
	// Name is the prefix of numbered run directories; the default is "run".
	Name string
	// Binding, if the configuration was loaded by one, gives the source of each value, and so the keys
	// that the run derives. Without it, the configuration is complete, except for the default rate of DPO and GRPO.
	Binding *config.Binding
	// Reporter also receives the steps and evaluations. Its error stops the run.
	Reporter Reporter

	// Output receives, with train.inference, the replies to the rows in their order, or the
	// evaluation's report. If it is nil, replies go only to the run directory, and the report to Stdout.
	Output io.Writer

	Stdout, Stderr io.Writer
	Terminal       bool // Stdout is a terminal, so progress may overwrite its line
}

// Result describes a run, including one that failed.
type Result struct {
	// Dir is the run directory or its s3:// URI. It is empty if the run was rejected or interrupted
	// before training and left nothing.
	Dir string
	// SharedStorage reports whether all nodes could write to Dir. If not, the results
	// exist only on the launcher's machine.
	SharedStorage bool
	// Record is the content of run.json, or nil if Dir is empty.
	Record *Record
}

// These name the internal types of Options and Result, for programs in other modules.
type (
	Record     = record.Run
	RayJob     = record.Ray
	Reporter   = train.Reporter
	StepReport = record.StepReport
	Evaluation = train.Evaluation
)

// Train runs cfg to its end. Canceling ctx stops after the current step, saves a
// checkpoint and exports the model. An unfinished run of the same name is resumed.
// If an error in the returned chain has a method ExitCode() int, that is
// the command's exit code.
func Train(ctx context.Context, cfg config.Config, o Options) (result Result, err error) {
	var output sync.Mutex
	o.Stdout, o.Stderr = exit.IgnoreHangup(ctx, serialized(o.Stdout, &output)), serialized(o.Stderr, &output)
	if o.Output != nil {
		o.Output = serialized(o.Output, &output)
	}
	c, err := newCoordinator(cfg, o)
	if err != nil {
		return Result{}, exit.User(err)
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	if err := c.openStorage(ctx, stop); err != nil {
		return Result{}, exit.User(err)
	}
	defer func() {
		if p := recover(); p != nil {
			defer panic(p)
			err = exit.WithCause(fmt.Errorf("panic: %v", p), exit.CauseCrashed)
		}
		c.tracker.Stop()
		if !errors.Is(err, errLauncherBlocked) {
			c.storage.ending(context.WithoutCancel(ctx))
		}
		result, err = c.finish(ctx, err)
		result, err = c.storage.close(ctx, result, err)
		c.finishMLflow(ctx, result, err)
	}()
	c.describeLaunch()
	stopMetrics, err := c.serveMetrics()
	if err != nil {
		return result, exit.User(err)
	}
	defer stopMetrics()
	if err := c.connectMLflow(ctx); err != nil {
		return result, exit.User(err)
	}
	if cfg.Train.Infers() {
		return result, c.concludeInference(c.run(ctx))
	}
	return result, c.withExportHint(ctx, c.requireWeights(c.run(ctx)))
}

// Agent runs a node's agent and returns the exit code for its process. rankCommand
// starts a process that calls Rank. The environment names the run to join.
// Canceling ctx asks the launcher to stop the run.
func Agent(ctx context.Context, rankCommand []string) int {
	return launcher.RunAgent(ctx, rankCommand, launcher.Node{Files: nodeFiles, Environment: rankEnvironment})
}

// Rank runs a rank that an agent started and returns the exit code for its process.
// Canceling ctx asks the launcher to stop the run.
func Rank(ctx context.Context) int {
	client, err := launcher.Join()
	if err != nil {
		fmt.Fprintf(os.Stderr, "gofsdp: %v\n", err)
		return exit.Failure
	}
	defer context.AfterFunc(ctx, func() { client.Told(context.Cause(ctx).Error()) })()
	stop, cancel := context.WithCancelCause(client.Context())
	defer cancel(nil)
	go func() {
		select {
		case <-client.Stopping():
			cancel(errStopRequested)
		case <-stop.Done():
		}
	}()
	s := remoteSession{client}
	job, err := decodeSpec(client.Start())
	if err == nil {
		err = job.requestSavedWork(s)
	}
	if err == nil {
		err = runRank(stop, s, job, os.Stdout)
	}
	return s.done(exit.Code(stop, err), err)
}

// errStopRequested ends a rank after a stop request. The launcher, which knows who
// asked, replaces its exit code.
const errStopRequested = exit.Signal(syscall.SIGINT)

// oneLine returns err as users see it, and "" for nil.
func oneLine(err error) string { return strings.Join(exit.Messages[config.Source](err, nil), "; ") }

// outcomeOf is the record of an attempt or run that ends with code because of err.
func outcomeOf(code int, err error, sources map[string]config.Source) record.Outcome {
	o := record.OutcomeOf(code, strings.Join(exit.Messages(err, sources), "; "))
	o.Cause = exit.Cause(code, err)
	return o
}
