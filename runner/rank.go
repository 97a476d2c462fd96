package runner

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/history"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
	"github.com/gofsdp/gofsdp/launcher"
)

// rank is what a rank has before its first phase. Each phase returns what the next needs:
// register a registeredRank, and prepare a preparedRank.
type rank struct {
	session  session
	storage  rankStorage
	start    launcher.Start
	spec     *spec
	cfg      *config.Config
	out      io.Writer // discards on ranks other than 0
	outErr   error     // the first failed write to out
	log      io.Writer
	watchdog watchdog
	flight   *flightRecorder
	tempDir  string     // removed at the end, if set
	rec      record.Run // the ranks' part of run.json; rank 0 sends it

	stopping     <-chan struct{} // closed by a stop request
	route        modelRoute
	trainedSteps int // set for the export

	resumedHistory *history.Set // of the run whose checkpoint is resumed; nil without one
}

// runRank is the lifecycle of every rank. Canceling ctx requests a stop, which all
// ranks act on together at the next barrier or step.
func runRank(ctx context.Context, s session, job *spec, out io.Writer) (err error) {
	if job.Fallbacks != nil { // the launcher's own spec keeps the user's settings
		job = new(*job)
		job.Fallbacks.Apply(&job.Config.Scaling, &job.Open.Free)
	}
	r := &rank{session: s, start: s.Start(), spec: job, cfg: &job.Config, out: io.Discard, log: out, stopping: ctx.Done()}
	if r.start.Rank == 0 {
		r.out = out
	}
	running, done := context.WithCancel(context.Background()) // a stop request must not end the watch
	defer done()
	go s.watch(running, &r.watchdog, r.cfg.Run.Processes.StallTimeout)
	ctx = progress.With(ctx, r.watchdog.tick)
	store.SetEncryption(job.URI, r.cfg.Run.S3Encryption)
	r.storage = newRankStorage(r)
	r.flight = &flightRecorder{
		Flight: fsdp.NewFlight(),
		out:    out,
		rank:   r.start.Rank,
		world:  r.start.World,
		quiet:  job.Cluster || r.storage.location() != store.Join(r.start.Dir),
	}
	defer exit.OnQuit(func() { r.flight.dump(errors.New("SIGQUIT: quit")) })()

	defer func() { os.RemoveAll(r.tempDir) }()

	registered, err := r.register()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, registered.backend.Close()) }()
	if r.cfg.Train.Infers() {
		return registered.infer(ctx)
	}
	prepared, err := registered.prepare(ctx)
	if err != nil {
		return err
	}
	return prepared.execute(ctx)
}

// execute runs the phases in which a failure concerns the peers, and closes the run.
func (r *preparedRank) execute(ctx context.Context) (err error) {
	saver := r.newSaver()
	defer func() { err = errors.Join(err, saver.close(), r.run.Close()) }()
	stats := &statsReporter{rank: r, saver: saver}
	stats.send() // the planned memory explains a rank that is killed while loading
	defer stats.send()
	return r.connected(r.run.Plan, func() (err error) {
		defer func() { r.releaseTools(ctx, err, r.run.ReleaseTools) }()
		peakFLOPS, err := r.load(ctx)
		if err != nil {
			return err
		}
		if r.slowPlan != "" {
			r.printf("warning: %s\n", r.slowPlan)
		}
		r.suggestBF16()
		err = r.endAfterRewardFailure(r.train(ctx, peakFLOPS, saver, stats))
		return errors.Join(r.endAfterUnreadableImage(err), r.outErr)
	})
}

// connected connects to the peers, tests the device for plan, and calls work in the phase load.
func (r *registeredRank) connected(plan *fsdp.Plan, work func() error) (err error) {
	defer func() { err = r.failed(err) }()
	r.timePhase(progress.Startup)
	if err := r.connect(); err != nil {
		return err
	}
	defer r.flight.dumpOnPanic()
	defer r.abortOnFailure()()
	r.enter("load")
	r.timePhase(progress.Load)
	if err := r.selfTest(plan); err != nil {
		return err
	}
	return work()
}

// abortOnFailure arms the flight recorder. Until stop is called, a failure elsewhere does not leave
// this rank blocked in a collective, and a peer that computes causes no timeout.
func (r *registeredRank) abortOnFailure() (stop func() bool) {
	r.flight.arm(r.start.Dir)
	sharing, stopSharing := context.WithCancel(r.session.Context())
	go r.shareProgress(sharing)
	stopAbort := context.AfterFunc(r.session.Context(), func() {
		cause := context.Cause(r.session.Context())
		r.flight.capture(cause)
		r.backend.Abort(cause)
		r.flight.write()
	})
	return func() bool {
		stopSharing()
		return stopAbort()
	}
}

// failed releases the peers and saves the flight recorder after a failure, and gives
// err the exit code from which the launcher finds the root cause.
func (r *registeredRank) failed(err error) error {
	ended := r.session.Context()
	if err == nil || errors.Is(err, context.Canceled) && ended.Err() == nil {
		return err
	}
	err = r.reportGPUFault(err)
	if ended.Done() == nil { // in the launcher's process: no peers
		return err
	}
	if ended.Err() != nil {
		r.flight.dump(err)
	}
	r.flight.dumpIfRelevant(err, true)
	r.backend.Abort(err)
	return r.choice.Classify(ended, err)
}

// load allocates the engine and fills in the weights. On rank 0 it returns the peak FLOP/s
// of all ranks, if that can be measured.
func (r *preparedRank) load(ctx context.Context) (peakFLOPS float64, _ error) {
	defer r.resume()()
	err := r.run.Start(r.env, r.backend.Device)
	r.warnOfNCCLMemory()
	if err != nil {
		if r.start.World == 1 {
			return 0, exit.User(err) // with no peers to blame, the run does not fit
		}
		return 0, err
	}
	if r.start.Rank == 0 {
		peakFLOPS = r.measurePeak()
	}
	return peakFLOPS, r.endPhase(ctx, "load")
}

// Exchange implements backend.Exchanger. Time spent waiting is not a stall.
func (r *rank) Exchange(ctx context.Context, key string, value []byte) ([][]byte, error) {
	r.watchdog.setWaiting(true)
	defer r.watchdog.setWaiting(false)
	return r.session.Exchange(ctx, key, value)
}

// allGather returns every rank's value, by rank. It is a barrier without a timeout,
// which only the failure of the run interrupts.
func (r *rank) allGather[T any](key string, value T) ([]T, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	parts, err := exchangeInParts(r, key, data)
	if err != nil {
		return nil, err
	}
	all := make([]T, len(parts))
	for i, part := range parts {
		if err := json.Unmarshal(part, &all[i]); err != nil {
			return nil, fmt.Errorf("decoding %q from rank %d: %w; run the same gofsdp binary on all nodes", key, i, err)
		}
	}
	return all, nil
}

// broadcast returns to all ranks what resolve, which reads inputs, returns on rank 0.
func (r *rank) broadcast[T any](key string, resolve func() (T, error)) (value T, err error) {
	if r.start.Rank == 0 {
		if value, err = resolve(); err != nil {
			return value, r.inputError(err)
		}
	}
	all, err := r.allGather(key, value)
	if err != nil {
		return value, err
	}
	return all[0], nil
}

// enter starts a phase under the watchdog.
func (r *rank) enter(phase string) {
	r.watchdog.enter(phase)
	r.reportPhase(phase)
}

func (r *rank) reportPhase(phase string) {
	r.session.send(event{Phase: phase}) // fails only if the run has already ended
}

// timePhase charges the run's time from now on to one of progress.Phases.
func (r *rank) timePhase(phase string) {
	r.send(event{TimedPhase: phase}) // fails only if the run has already ended
}

// timeDownload charges the run's time to the download until done is called, on any rank.
func (r *rank) timeDownload() (done func()) {
	r.session.send(event{TimedPhase: progress.Download})
	return func() { r.session.send(event{TimedPhase: progress.Load}) }
}

// endPhase is a barrier at which all ranks stop if any of them was asked to.
func (r *rank) endPhase(ctx context.Context, phase string) error {
	stops, err := r.allGather(phase, ctx.Err() != nil)
	if slices.Contains(stops, true) {
		return stopCause(ctx)
	}
	return err
}

// errPeerStopped ends a rank that a peer stopped at a collective, before the launcher's request or abort arrived.
// Only the launcher knows whether the run was interrupted or has failed, so the exit code claims neither.
var errPeerStopped = exit.WithCode(fmt.Errorf("another rank stopped: %w", context.Canceled), exit.Stopped)

// stopCause is the error of a rank that stops on its own or another rank's request.
func stopCause(ctx context.Context) error {
	cause := cmp.Or(context.Cause(ctx), errPeerStopped)
	return exit.WithCode(cause, exit.CodeOr(cause, exit.Interrupted))
}

// send reports an event from rank 0, and does nothing on other ranks.
func (r *rank) send(e event) error {
	if r.start.Rank != 0 {
		return nil
	}
	return r.session.send(e)
}

// printf prints on rank 0. A failed write fails the run at its end.
func (r *rank) printf(format string, args ...any) {
	_, err := fmt.Fprint(r.out, text.Safef(format, args...))
	r.outErr = cmp.Or(r.outErr, err)
}

// inputError marks err as bad input and, on a cluster, names this node in it.
func (r *rank) inputError(err error) error {
	if err == nil || !r.spec.Cluster || errors.Is(err, context.Canceled) {
		return exit.User(err)
	}
	return exit.User(exit.Reword(err, func(message string) string { return r.nodeName() + ": " + message }))
}

func (r *rank) nodeName() string {
	host, _ := os.Hostname() // only for messages
	return fmt.Sprintf("node %d (%s, %s)", r.start.Node, host, r.start.Hosts[r.start.Rank])
}

// logf is the log callback of packages train, data and hub. It prints on every rank.
func (r *rank) logf(format string, args ...any) {
	if r.spec.Cluster {
		format = fmt.Sprintf("node %d: %s", r.start.Node, format)
	}
	fmt.Fprintln(r.log, text.Safef(format, args...))
}
