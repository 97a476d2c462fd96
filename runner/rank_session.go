package runner

import (
	"context"
	"fmt"
	"math"
	"os"
	"sync/atomic"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/backend"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/launcher"
)

// session is a rank's connection to the launcher.
type session interface {
	backend.Exchanger
	Start() launcher.Start
	// Context is canceled when the run has failed elsewhere.
	Context() context.Context

	send(event) error
	// Request returns the result of coordinator.answer.
	Request(name string) ([]byte, error)
	// openDevice returns the rank's device. Ranks of one machine share its cores.
	openDevice(backend.Choice, backend.RankOptions) (*backend.Rank, error)
	// watch runs a watchdog until ctx ends, unless stalls cannot end this process.
	watch(ctx context.Context, w *watchdog, timeout time.Duration)
}

// eventReporter sends metrics to the launcher.
type eventReporter struct{ session }

func (r eventReporter) Step(s record.StepReport) error { return r.send(event{Step: &s}) }

func (r eventReporter) Evaluated(step int, e train.Evaluation) error {
	return r.send(event{
		Eval: &evaluation{step, e.Targets, math.Float64bits(e.Loss), math.Float64bits(e.BitsPerByte), e.Rewards, e.Metrics, e.Prompts},
	})
}

// localSession serves a single rank inside the launcher's process.
type localSession struct{ c *coordinator }

func (s localSession) Start() launcher.Start {
	start := launcher.Start{Attempt: s.c.attempt().Number, World: 1, Nodes: 1, LocalRanks: 1, Hosts: []string{""}, Shared: true}
	if s.c.dir != nil { // from the Started event on
		start.Dir = s.c.dir.Path()
	}
	return start
}

func (localSession) Context() context.Context                        { return context.Background() }
func (localSession) watch(context.Context, *watchdog, time.Duration) {}

func (s localSession) send(e event) error {
	if e.Node != nil {
		e.Node.PID = record.Known(os.Getpid()) // there is no agent
	}
	return s.c.handle(0, e)
}

func (s localSession) Request(name string) ([]byte, error) {
	return s.c.answer(context.Background(), name)
}

func (localSession) Exchange(_ context.Context, _ string, value []byte) ([][]byte, error) {
	return [][]byte{value}, nil
}

func (localSession) openDevice(c backend.Choice, o backend.RankOptions) (*backend.Rank, error) {
	dev, err := c.Open(o.Scaling)
	return &backend.Rank{Device: dev}, err
}

// remoteSession serves a rank in its own process.
type remoteSession struct{ *launcher.Client }

func (s remoteSession) send(e event) error {
	data, err := e.encode()
	if err != nil {
		return err
	}
	return reportInParts(data, s.Report)
}

func (remoteSession) openDevice(c backend.Choice, o backend.RankOptions) (*backend.Rank, error) {
	return c.OpenRank(o)
}

// watch exits the process on a stall: the rank may be blocked in a system call.
func (s remoteSession) watch(ctx context.Context, w *watchdog, timeout time.Duration) {
	if err := w.awaitStall(ctx, timeout); err != nil {
		os.Exit(s.done(exit.Hung, exit.WithCause(err, exit.CauseStallTimeout)))
	}
}

// done reports the rank's result and returns its exit code.
func (s remoteSession) done(code int, err error) int {
	if code == exit.Usage {
		s.send(event{Errors: exit.Messages[config.Source](err, nil)})
	}
	s.DoneWithCause(code, exit.Cause(code, err), oneLine(err)) // if this fails, the launcher reports the missing result
	return code
}

// watchdog detects a phase that stops making progress, which heartbeats cannot: they
// continue while a rank is blocked on a disk.
type watchdog struct {
	phase   atomic.Value // string; empty while the rank is not watched
	waiting atomic.Bool  // at a barrier, where the peers' watchdogs apply
	idle    atomic.Int32 // checks since the last progress
}

// stallChecks divides the timeout. Counting checks, not time, keeps a suspended
// machine from looking like a stall.
const stallChecks = 20

// awaitStall describes the first stall. It returns nil when ctx ends, and for a timeout of 0.
func (w *watchdog) awaitStall(ctx context.Context, timeout time.Duration) error {
	for timeout >= stallChecks && progress.Sleep(ctx, timeout/stallChecks) == nil {
		if phase, _ := w.phase.Load().(string); phase != "" && !w.waiting.Load() && w.idle.Add(1) > stallChecks {
			return fmt.Errorf("the %s phase made no progress for %v; check the node's disk and network, or raise run.processes.stall_timeout", phase, timeout)
		}
	}
	return nil
}

// enter starts watching a phase; "" suspends the watchdog.
func (w *watchdog) enter(phase string) {
	w.tick()
	w.phase.Store(phase)
}

func (w *watchdog) setWaiting(waiting bool) {
	w.tick()
	w.waiting.Store(waiting)
}

func (w *watchdog) tick() { w.idle.Store(0) }
