package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/export/serving"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	// fetchGrace is how long KubeRay is asked to keep a cluster that it would delete.
	fetchGrace = 30 * time.Minute
	// A fetch starts again, with a new server, this often and after this delay.
	maxFetchAttempts, fetchDelay = 6, 10 * time.Second
)

// FetchOptions say what to fetch, and where to.
type FetchOptions struct {
	Out         string // the run directory is created in it
	Checkpoints bool
	Binary      string // a linux/amd64 gofsdp; empty means this program or its sibling
}

// flags returns the flags that differ from their defaults and apply to every fetch.
func (o FetchOptions) flags() (flags []string) {
	if o.Out != "runs" {
		flags = append(flags, "--out", o.Out)
	}
	if o.Binary != "" {
		flags = append(flags, "--binary", o.Binary)
	}
	return flags
}

// check rejects options that would fail only after training.
func (o FetchOptions) check() error {
	_, err := bundle.New(bundle.Options{Binary: o.Binary})
	return cmp.Or(o.checkOut(), exit.User(err))
}

func (o FetchOptions) checkOut() error {
	if store.IsURI(o.Out) {
		return exit.User(errors.New("--out: must be a local directory; to keep the results on S3, set run.storage_path"))
	}
	dir := filepath.Clean(o.Out)
	info, err := os.Stat(dir)
	for ; err != nil && dir != filepath.Dir(dir); info, err = os.Stat(dir) {
		dir = filepath.Dir(dir)
	}
	if err != nil || !info.IsDir() || unix.Access(dir, unix.W_OK|unix.X_OK) != nil {
		return exit.User(fmt.Errorf("--out: cannot write to %s; choose another directory for the results", o.Out))
	}
	return nil
}

// checkServerBinary checks the binary of the results server. Results on S3 are fetched without one;
// skipHead then reports that a head pod, which may have more, cannot be asked.
func (s *session) checkServerBinary(ctx context.Context, binary string, state observation) (skipHead bool, _ error) {
	upload, err := bundle.New(bundle.Options{Binary: binary, Target: new(bundle.Target)})
	switch {
	case !s.needsHead(state):
		if err != nil && binary != "" {
			s.printf("warning: --binary is not needed for results on S3, and would not work: %v", err)
		}
		return false, nil
	case err == nil:
		for _, warning := range upload.Warnings {
			s.printf("warning: %s", warning)
		}
		return false, nil
	case !s.job.location().onS3():
		return false, exit.User(err)
	case state.held:
		return false, exit.User(fmt.Errorf("S3 has not accepted the model, and fetching it from the head pod needs a binary: %w", err))
	}
	if _, clusterErr := s.cluster(ctx); errors.Is(clusterErr, errNoCluster) {
		return false, nil
	}
	s.printf("warning: the failed job's head pod may have results that S3 lacks, and fetching those needs a binary: %v", err)
	return true, nil
}

// fetched is the outcome of a fetch.
type fetched struct {
	dir         string
	files       []results.File // of the original, whether fetched or not
	run         *record.Run    // nil if the job has recorded nothing
	unstored    bool           // they came from the head, because S3 lacks them
	remoteModel string         // see results.Mirror
	// complete means that the job has ended, and that all that it leaves on the head and that
	// has a use is verified here: the export, and the checkpoints of an unfinished run.
	complete bool
}

func (f fetched) has(name string) bool {
	return slices.ContainsFunc(f.files, func(file results.File) bool { return file.Name == name })
}

// resumable reports whether training is unfinished and has a checkpoint.
func (f fetched) resumable() bool {
	return (f.run == nil || f.run.Resumable || f.run.Started.IsZero()) && slices.ContainsFunc(f.files, results.File.IsCheckpoint)
}

// Fetch copies a RayJob's results so far. If the job has ended, it first releases the workers.
func Fetch(ctx context.Context, t Target, o FetchOptions, out io.Writer) error {
	s, err := openExisting(ctx, t, out)
	if err != nil {
		return err
	}
	if err := o.checkOut(); err != nil {
		return err
	}
	s.fetchFlags = o.flags()
	state, _ := s.observe(ctx) // the fetch reports an unreachable head
	if earlier := count(s.job.Status.Failed) > 1 || s.job.location().onS3() && !s.job.interactive(); !state.started && !earlier {
		return exit.User(fmt.Errorf("%v has not started training; see: %s", s.job, s.command("status")))
	}
	if j := s.job; state.ended && (j.Spec.ShutdownAfterJobFinishes || j.releasesWorkers() || j.Annotations[releaseAnnotation] != "") {
		s.releaseWorkers(ctx)
	}
	if s.skipHead, err = s.checkServerBinary(ctx, o.Binary, state); err != nil {
		return err
	}
	got, err := s.fetch(ctx, o, state)
	if errors.Is(err, errUploaded) {
		state.held = false
		got, err = s.fetch(ctx, o, state)
	}
	if err != nil {
		return cmp.Or(ctx.Err(), exit.WithCode(err, exit.CodeOr(err, exit.Lost)))
	}
	s.printResults(got, state.succeeded)
	if !state.ended && !got.complete {
		s.printf("the job has not ended; fetch again for its later results")
	}
	if state.held {
		s.printf("the job holds its workers until S3 accepts the model; release them: %s", s.command("delete"))
	} else if _, err := s.cluster(ctx); err == nil {
		s.printCost()
	}
	return nil
}

// fetch mirrors the run directory, and adds the launcher's log. If nothing more can be lost
// with the cluster, it then notes that on the RayJob.
func (s *session) fetch(ctx context.Context, o FetchOptions, state observation) (got fetched, err error) {
	if err := s.job.location().check(); err != nil {
		return got, err
	}
	defer s.postponeShutdown(ctx, state)()
	if s.released && state.ended && state.started {
		s.awaitRelease(ctx)
	}
	for attempt := 1; ; attempt++ {
		got, err = s.fetchOnce(ctx, o, state)
		if err == nil || attempt == maxFetchAttempts || !isOutage(ctx, err) {
			break
		}
		s.printf("%v; trying again in %v", err, fetchDelay)
		if err := progress.Sleep(ctx, fetchDelay); err != nil {
			return got, err
		}
	}
	if err != nil && got.dir == "" && state.log != "" && ctx.Err() == nil && !errors.Is(err, errUploaded) {
		if mirror, err := s.openMirror(o, nil, state.log); err == nil { // the log may be all that explains a failure
			mirror.Close()
		}
	}
	if err != nil {
		return got, err
	}
	if state.succeeded && (got.run == nil || s.lacksOutput(got) ||
		got.run.ExportedStep > 0 && !slices.ContainsFunc(got.files, results.File.IsExport)) {
		return got, errors.New("the job succeeded, but its results are not there; the head pod may have been replaced, or the job was submitted with another run.name or run.storage_path")
	}
	got.complete = !s.skipHead && (state.ended || got.unstored) && (!got.resumable() || o.Checkpoints || s.job.location().durable())
	if got.complete && !s.deleted {
		// Without the note, deploy delete only asks for --force.
		err := s.patch(ctx, map[string]string{fetchedAnnotation: s.job.rayJobID()}, nil)
		if err != nil && kube.StatusCode(err) != http.StatusNotFound {
			s.printf("warning: the fetch is complete, but deploy delete will not know that: %v", err)
		}
	}
	return got, nil
}

func (s *session) fetchOnce(ctx context.Context, o FetchOptions, state observation) (got fetched, _ error) {
	if !state.started && s.job.ended() && count(s.job.Status.Failed) <= 1 { // there is nothing, and maybe no head to ask
		return got, nil
	}
	src, err := s.openSource(ctx, o, state)
	defer src.close()
	if err != nil {
		return got, err
	}
	if src.Run != nil && !s.job.launched(src.Run) {
		s.printf("%v holds the run of another job, which is not fetched", s.job.location())
		src.Listing = results.Listing{}
	}
	if len(src.Files) == 0 && state.log == "" {
		return got, nil
	}
	mirror, err := s.openMirror(o, src.Run, state.log)
	if err != nil {
		return got, err
	}
	defer mirror.Close()
	got = (fetched{dir: mirror.Dir, run: src.Run, unstored: src.unstored})
	if len(src.Files) > 0 {
		got.files, err = mirror.Fetch(ctx, src.Source, o.Checkpoints, s.out)
		got.remoteModel = mirror.RemoteModel
	}
	return got, err
}

// openMirror opens the local copy of run, which is nil if it is unknown, and writes the job's log there.
func (s *session) openMirror(o FetchOptions, run *record.Run, log string) (*results.Mirror, error) {
	mirror, err := results.OpenMirror(filepath.Join(o.Out, s.job.location().local),
		results.Origin{Location: s.job.origin(), Job: s.job.rayJobID(), Run: run})
	if err != nil || log == "" {
		return mirror, err
	}
	logs := filepath.Join(mirror.Dir, "logs")
	if err := cmp.Or(os.MkdirAll(logs, 0o777), atomicfile.Write(filepath.Join(logs, "ray-job.log"), []byte(log), 0o666)); err != nil {
		mirror.Close()
		return nil, err
	}
	return mirror, nil
}

// isOutage reports whether a failed fetch may succeed later.
func isOutage(ctx context.Context, err error) bool {
	if store.IsRequestError(err) {
		return store.IsOutage(err)
	}
	return ctx.Err() == nil && !results.IsLocalError(err) && !errors.Is(err, errUploaded) &&
		!errors.Is(err, results.ErrBusy) && exit.Code(ctx, err) != exit.Lost
}

// postponeShutdown keeps KubeRay from deleting the cluster of an ended job until stop is called. Each delay
// is bounded, so a client that dies cannot leave the cluster running for good.
func (s *session) postponeShutdown(ctx context.Context, state observation) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	j, ended := s.job, time.Now()
	if !j.Spec.ShutdownAfterJobFinishes || s.deleted || j.location().onS3() && state.succeeded || !state.ended && !state.held {
		return stop
	}
	if j.Status.EndTime != nil {
		ended = j.Status.EndTime.Time
	}
	postpone := func() {
		ttl := max(int32((time.Since(ended) + fetchGrace).Seconds()), j.Spec.TTLSecondsAfterFinished)
		patch := map[string]any{"metadata": map[string]any{"uid": j.UID}, "spec": map[string]any{"ttlSecondsAfterFinished": ttl}}
		_ = s.kube.Patch(ctx, kube.RayJobs, j.Name, patch, nil) // the next call tries again
	}
	if _, err := s.cluster(ctx); !errors.Is(err, errNoCluster) {
		postpone()
	}
	go func() {
		for progress.Sleep(ctx, fetchGrace/6) == nil {
			postpone()
		}
	}()
	return stop
}

func (s *session) printResults(got fetched, succeeded bool) {
	if got.has("adapter/adapter_config.json") {
		s.printf("adapter: %s", filepath.Join(got.dir, "adapter"))
	}
	if got.remoteModel != "" {
		s.printf("model:  %s", got.remoteModel)
	} else if _, err := os.Stat(filepath.Join(got.dir, "model", "config.json")); err == nil && got.has("model/config.json") {
		s.printf("model:  %s", filepath.Join(got.dir, "model"))
	}
	s.printOutput(got)
	if got.unstored {
		s.printf("these results came from the head pod: %v lacks them", s.job.location())
	}
	if !succeeded && got.dir != "" {
		s.printf("logs:   %s", filepath.Join(got.dir, "logs"))
	}
	if got.has("report.html") {
		s.printf("report: %s", filepath.Join(got.dir, "report.html"))
	}
	if got.has(serving.GuideFile) {
		s.printf("serving: %s", filepath.Join(got.dir, serving.GuideFile))
		if got.remoteModel != "" {
			s.printf("  its commands expect the model in ./model, so first copy it from S3 to the machine that serves it")
		}
	}
}
