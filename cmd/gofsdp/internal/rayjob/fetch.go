package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/bundle"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/kube"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/results"
	"github.com/gofsdp/gofsdp/internal/atomicfile"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/progress"
	"github.com/gofsdp/gofsdp/internal/remote/store"
	"github.com/gofsdp/gofsdp/record"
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
	Binary      string // a linux/amd64 gofsdp; empty means this program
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
	_, err = bundle.New(bundle.Options{Binary: o.Binary})
	return exit.User(err)
}

// fetched is the outcome of a fetch.
type fetched struct {
	dir   string
	files []results.File // of the original, whether fetched or not
}

func (f fetched) has(name string) bool {
	return slices.ContainsFunc(f.files, func(file results.File) bool { return file.Name == name })
}

// resumable reports whether training is unfinished and has a checkpoint.
func (f fetched) resumable() bool {
	run, err := record.At(f.dir).ReadRun()
	return (err != nil || run.Resumable) && slices.ContainsFunc(f.files, results.File.IsCheckpoint)
}

// Fetch copies a RayJob's results so far, and changes nothing that runs.
func Fetch(ctx context.Context, t Target, o FetchOptions, out io.Writer) error {
	s, err := openExisting(ctx, t, out)
	if err != nil {
		return err
	}
	if err := o.check(); err != nil {
		return err
	}
	if s.job.awaitsUpload() || len(s.pending(ctx)) > 0 && !s.job.location().onS3() {
		return exit.User(fmt.Errorf("%v has not started training; see: %s", s.job, s.command("status")))
	}
	state, _ := s.observe(ctx) // the fetch reports an unreachable head
	l := s.job.location()
	got, err := s.fetch(ctx, o, state)
	if errors.Is(err, errNoCluster) && l.durable() {
		return exit.User(fmt.Errorf("the cluster of %v is gone, so nothing serves its results; they are in %v", s.job, l))
	} else if err != nil {
		return cmp.Or(ctx.Err(), exit.WithCode(err, exit.Lost))
	}
	s.printResults(got, state.ended && state.succeeded)
	if !state.ended {
		s.printf("the job has not ended; fetch again for its later results")
	}
	if _, err := s.cluster(ctx); err == nil {
		s.printCost()
	}
	return nil
}

// fetch mirrors the run directory, and adds the launcher's log. If nothing more can be lost
// with the cluster, it then notes that on the RayJob.
func (s *session) fetch(ctx context.Context, o FetchOptions, state observation) (got fetched, err error) {
	mirror, err := results.OpenMirror(filepath.Join(o.Out, s.job.location().local), s.job.origin())
	if err != nil {
		return got, err
	}
	defer mirror.Close()
	got.dir = mirror.Dir
	// The log comes first: it may be all that explains a failure.
	if state.log != "" {
		logs := filepath.Join(got.dir, "logs")
		if err := cmp.Or(os.MkdirAll(logs, 0o777), atomicfile.Write(filepath.Join(logs, "ray-job.log"), []byte(state.log), 0o666)); err != nil {
			return got, err
		}
	}
	defer s.postponeShutdown(ctx)()
	for attempt := 1; ; attempt++ {
		got.files, err = s.fetchOnce(ctx, mirror, o)
		if err == nil || attempt == maxFetchAttempts || !isOutage(ctx, err) {
			break
		}
		s.printf("%v; trying again in %v", err, fetchDelay)
		if err := progress.Sleep(ctx, fetchDelay); err != nil {
			return got, err
		}
	}
	switch {
	case err == nil && state.succeeded && !got.has("run.json"):
		return got, errors.New("the job succeeded, but its results are not there; the head pod may have been replaced, or the job was submitted with another run.name or run.storage_path")
	case err != nil || !state.ended || got.resumable() && !o.Checkpoints:
		return got, err
	}
	return got, s.patch(ctx, map[string]string{fetchedAnnotation: s.job.rayJobID()}, nil)
}

func (s *session) fetchOnce(ctx context.Context, mirror *results.Mirror, o FetchOptions) ([]results.File, error) {
	if l := s.job.location(); l.onS3() {
		return mirror.Fetch(ctx, results.S3(l.path()), o.Checkpoints, s.out)
	}
	server, err := s.startServer(ctx, o.Binary)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx)
	return mirror.Fetch(ctx, server, o.Checkpoints, s.out)
}

// isOutage reports whether a failed fetch may succeed later.
func isOutage(ctx context.Context, err error) bool {
	if store.IsRequestError(err) {
		return store.IsOutage(err)
	}
	return ctx.Err() == nil && !results.IsLocalError(err) && exit.Code(ctx, err) != exit.Lost
}

// postponeShutdown keeps KubeRay from deleting the cluster until stop is called. Each delay
// is bounded, so a client that dies cannot leave the cluster running for good.
func (s *session) postponeShutdown(ctx context.Context) (stop func()) {
	ctx, stop = context.WithCancel(ctx)
	j, ended := s.job, time.Now()
	if !j.Spec.ShutdownAfterJobFinishes || j.location().onS3() {
		return stop
	}
	if j.Status.EndTime != nil {
		ended = j.Status.EndTime.Time
	}
	postpone := func() {
		ttl := max(int32((time.Since(ended) + fetchGrace).Seconds()), j.Spec.TTLSecondsAfterFinished)
		patch := map[string]any{"metadata": map[string]any{"uid": j.UID}, "spec": map[string]any{"ttlSecondsAfterFinished": ttl}}
		_ = s.kube.Patch(ctx, kube.RayJobs, j.Name, patch, nil) // the results are durable either way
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
	if _, err := os.Stat(filepath.Join(got.dir, "model", "config.json")); err == nil && got.has("model/config.json") {
		s.printf("model:  %s", filepath.Join(got.dir, "model"))
	}
	if !succeeded {
		s.printf("logs:   %s", filepath.Join(got.dir, "logs"))
	}
	if got.has("report.html") {
		s.printf("report: %s", filepath.Join(got.dir, "report.html"))
	}
}
