package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/launcher"
)

// restartPause keeps a failure that recurs at once from becoming a busy loop.
const restartPause = time.Second

const maxRetryPause = 15 * time.Second

// run makes attempts until one ends for a reason that a restart cannot fix.
func (c *coordinator) run(ctx context.Context) error {
	c.restarts = newRestarts(c.spec.Config.Run)
	resubmitted := c.previous != nil && sameManifest(c.previous) && c.restarts.limit != 0
	var cause error // of the last restart
	for restarted := false; ; {
		err := c.runWithFallback(ctx)
		for restarted && exit.Code(ctx, err) == exit.NoResources && c.shrink() {
			c.attempt().End(outcomeOf(exit.NoResources, err, nil))
			c.warnf("%s; trying %s", oneLine(err), text.Count(c.spec.Config.Scaling.Nodes, "node"))
			err = c.runWithFallback(ctx)
		}
		code := exit.Code(ctx, err)
		if code == exit.NoResources && cause != nil {
			return fmt.Errorf("%s; the restart failed: %w", oneLine(cause), err)
		}
		cause = err
		if errors.Is(err, errLauncherBlocked) {
			return err
		}
		next, isFailure := c.faults.End(c.rec.Fallbacks, c.spec.Config.Scaling, c.strategy())
		if err != nil && !isFailure && ctx.Err() == nil && c.rec.Resumable && c.canRepeatAttempt() {
			c.attempt().End(outcomeOf(code, err, nil))
			c.warnf("%s; restarting%s", next[0].Error, c.fallBack(next))
			continue
		}
		c.restarts.reached(c.inference.replies.Count)
		if (restarted || resubmitted) && isOutage(code, err) && ctx.Err() == nil && c.rec.Resumable {
			if err := c.awaitOutage(ctx, err); err != nil {
				return err
			}
			continue
		}
		transient := code == exit.Hung || code == exit.Lost
		if !transient || ctx.Err() != nil || !c.restarts.allowed() || !c.rec.Resumable {
			return err
		}
		c.attempt().End(outcomeOf(code, err, nil))
		restarted = true
		c.restarts.used++
		c.restarts.outageBegan = time.Time{}
		c.warnf("%s; restarting%s (failure %d, run.failure.max_failures: %d)", oneLine(err), c.fallBack(next), c.restarts.used, c.restarts.limit)
		if progress.Sleep(ctx, restartPause) != nil {
			return stopCause(ctx)
		}
	}
}

// awaitOutage ends an attempt that an outage has failed, and pauses. It returns nil if another attempt may follow.
func (c *coordinator) awaitOutage(ctx context.Context, failure error) error {
	pause, ok := c.restarts.outagePause()
	if !ok {
		c.warnf("the outage has lasted more than %v, so the run ends; to wait longer, raise run.processes.stall_timeout", c.restarts.outageTimeout)
		return failure
	}
	c.attempt().End(outcomeOf(exit.Code(ctx, failure), failure, nil))
	c.warnf("%s; restarting (an outage of up to %v does not count as a failure)", oneLine(failure), c.restarts.outageTimeout)
	if progress.Sleep(ctx, pause) != nil {
		return stopCause(ctx)
	}
	return nil
}

// runWithFallback runs an attempt, and another if the ranks find its checkpoint damaged.
// Verifying ahead would read every checkpoint twice, once through the launcher's link.
func (c *coordinator) runWithFallback(ctx context.Context) error {
	verified := c.checkpoints.sawDamage
	err := c.runAttempt(ctx)
	if verified || errors.Is(err, errLauncherBlocked) || !c.checkpoints.sawDamage || ctx.Err() != nil {
		return err
	}
	c.attempt().End(outcomeOf(exit.Failure, exit.WithCause(err, exit.CauseCheckpointDamaged), nil))
	return c.runAttempt(ctx)
}

// canRepeatAttempt is false for manual nodes, which do not rejoin by themselves.
func (c *coordinator) canRepeatAttempt() bool {
	_, manual := c.options.Placer.(launcher.Manual)
	return !manual
}

// fewerNodes returns the next smaller configuration that scaling.min_nodes and the
// batch allow, with the same number of ranks per node.
func fewerNodes(cfg config.Config) (config.Config, bool) {
	for s := &cfg.Scaling; s.MinNodes > 0 && s.Nodes > s.MinNodes; {
		s.Workers, s.Nodes = s.Workers-s.Workers/s.Nodes, s.Nodes-1
		if cfg.Train.CheckBatch(s.Workers) == nil {
			return cfg, true
		}
	}
	return cfg, false
}

func checkMinNodes(cfg config.Config) error {
	if _, ok := fewerNodes(cfg); !ok && cfg.Scaling.MinNodes > 0 && cfg.Scaling.MinNodes < cfg.Scaling.Nodes {
		return fmt.Errorf("scaling.min_nodes: no smaller number of nodes divides the batch of %d; change train.batch or train.micro_batch", cfg.Train.Batch)
	}
	return nil
}

func (c *coordinator) shrink() bool {
	cfg, ok := fewerNodes(c.spec.Config)
	if ok {
		c.spec.Config = cfg
	}
	return ok
}

func (c *coordinator) attempt() *record.Attempt { return &c.rec.Attempts[len(c.rec.Attempts)-1] }

func (c *coordinator) runAttempt(ctx context.Context) (err error) {
	start := time.Now()
	if err := cmp.Or(c.chooseCheckpoint(ctx), c.resumeReplies(), c.inheritListing(ctx)); err != nil {
		return exit.User(err)
	}
	c.inheritFallbacks()
	c.restarts.reached(c.spec.Resume.Step) // its commit may have succeeded only on a retry
	s, number := c.spec.Config.Scaling, len(c.rec.Attempts)
	c.rec.Attempts = append(c.rec.Attempts, record.NewAttempt(number, s.Nodes, s.Workers/s.Nodes))
	c.attempt().ResumedStep, c.attempt().ResumedFrom = c.spec.Resume.Step, c.spec.Resume.Dir
	c.monitor.timer = newPhaseTimer(start)
	c.attempt().PhaseTimes = c.monitor.timer.times
	c.track(event{Phase: "place"})
	defer func() {
		if !errors.Is(err, errLauncherBlocked) {
			c.handle(0, event{ended: true}) // times the last phase
		}
	}()
	if c.spec.Resume.Step > 0 {
		c.attempt().CheckpointSeconds.Verify = time.Since(start).Seconds()
	}
	c.readEarlierMetrics(ctx)
	c.inputErrors = map[int][]string{}
	if c.dir != nil {
		if err := c.dir.archive(number - 1); err != nil {
			return err
		}
	}
	if c.inProcess() {
		return runRank(ctx, localSession{c}, c.spec, c.options.Stdout)
	}
	return c.launch(ctx)
}

// chooseCheckpoint sets the checkpoint of the next attempt. A restart waits out an outage of the storage.
func (c *coordinator) chooseCheckpoint(ctx context.Context) error {
	choose := func() (err error) {
		var own []string
		if c.dir != nil {
			if err = c.storage.flush(ctx); err == nil {
				own, err = checkpoint.List(ctx, c.location())
			}
		}
		if err == nil && c.previous != nil {
			err = relocate(c.storage, c.checkReopened(ctx, len(own) > 0))
		}
		if err == nil {
			c.spec.Resume, err = c.checkpoints.choose(ctx, own, c.previous == nil || sameManifest(c.previous))
		}
		if err == nil {
			err = c.keepSavedSettings()
		}
		return err
	}
	return c.warnf.retry(ctx, 0, "the restart needs the last checkpoint", choose, func(err error, _ bool) bool {
		if c.dir == nil || !store.IsOutage(err) {
			return false
		}
		_, ok := c.restarts.outagePause() // the launcher and the ranks share one timeout
		return ok
	})
}

// warner prints a warning of the launcher.
type warner func(format string, args ...any)

// retry repeats try for as long as again accepts its error. timedOut reports whether the
// timeout, unless 0, has passed since the first failure, which is printed with note.
func (warnf warner) retry(
	ctx context.Context, timeout time.Duration, note string, try func() error, again func(err error, timedOut bool) bool,
) error {
	err := try()
	began := time.Now()
	for pause := time.Second; err != nil && again(err, timeout > 0 && time.Since(began) > timeout); pause = min(2*pause, maxRetryPause) {
		if pause == time.Second {
			warnf("%s; retrying (%s)", oneLine(err), note)
		}
		if err := progress.Sleep(ctx, pause); err != nil {
			return err
		}
		err = try()
	}
	return err
}

// lockedWriter serializes the launcher's output with that of its ranks.
type lockedWriter struct {
	mu *sync.Mutex
	w  io.Writer
}

func (l lockedWriter) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(p)
}

func serialized(w io.Writer, mu *sync.Mutex) io.Writer {
	if _, ok := w.(*os.File); ok { // already safe, and agents inherit it directly
		return w
	}
	return lockedWriter{mu, cmp.Or(w, io.Discard)}
}
