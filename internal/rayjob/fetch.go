package rayjob

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/gofsdp/gofsdp/internal/atomicfile"
	"github.com/gofsdp/gofsdp/internal/bundle"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/results"
	"github.com/gofsdp/gofsdp/internal/store"
	"github.com/gofsdp/gofsdp/internal/submit"
	"github.com/gofsdp/gofsdp/record"
)

const (
	// fetchGrace is how long KubeRay is asked to keep a cluster that it would delete.
	fetchGrace = 30 * time.Minute
	// serverTimeout is how long the results server may take to start.
	serverTimeout = 5 * time.Minute
)

// FetchOptions say what to fetch, and where to.
type FetchOptions struct {
	Out         string // the run directory is created in it
	Checkpoints bool
	Binary      string // a linux/amd64 gofsdp; empty means this program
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
	got, err := s.fetch(ctx, o, state.log, state.ended)
	if l := s.job.location(); errors.Is(err, errNoCluster) && l.durable() {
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

// fetch mirrors the run directory, and adds the launcher's log. If the job has ended, it
// then notes on the RayJob that the results are safe.
func (s *session) fetch(ctx context.Context, o FetchOptions, log string, ended bool) (got fetched, err error) {
	l := s.job.location()
	mirror, err := results.OpenMirror(filepath.Join(o.Out, l.name), s.job.origin())
	if err != nil {
		return got, err
	}
	defer mirror.Close()
	got.dir = mirror.Dir
	// The log comes first: it may be all that explains a failure.
	if log != "" {
		logs := filepath.Join(got.dir, "logs")
		if err := cmp.Or(os.MkdirAll(logs, 0o777), atomicfile.Write(filepath.Join(logs, "ray-job.log"), []byte(log), 0o666)); err != nil {
			return got, err
		}
	}
	var source results.Source = results.S3(l.path())
	if !l.onS3() {
		server, err := s.startServer(ctx, o.Binary)
		if err != nil {
			return got, err
		}
		defer server.Close(ctx)
		source = server
	}
	if got.files, err = mirror.Fetch(ctx, source, o.Checkpoints, s.out); err != nil || !ended {
		return got, err
	}
	return got, s.patch(ctx, map[string]string{fetchedAnnotation: s.job.rayJobID()}, nil)
}

// startServer runs gofsdp serve-results on the head, as another Ray job. Unlike Ray's log
// API, it can continue a download, and unlike kubectl cp, it needs no permission to exec.
func (s *session) startServer(ctx context.Context, binary string) (server results.Remote, _ error) {
	var h *head
	err := s.await(ctx, func() (reasons []string, err error) {
		if h, err = s.connect(ctx); errors.Is(err, errNoCluster) {
			err = exit.WithCode(err, exit.Lost)
		}
		return nil, err
	})
	if err != nil {
		return server, err
	}
	if err := s.postponeShutdown(ctx); err != nil {
		return server, err
	}
	s.printf("starting the results server on %s", h.pod)
	l, token := s.job.location(), rand.Text()
	args := []string{"serve-results", "--storage=" + l.storage, "--name=" + l.name, "--job=" + s.job.rayJobID(), "--token-digest=" + results.TokenDigest(token)}
	rayJob, err := submit.Command(ctx, h.dashboard, args, bundle.Options{Binary: binary}, nil, io.Discard)
	if err != nil {
		return server, fmt.Errorf("starting the results server on %s: %w", h.pod, err)
	}
	port, err := serverPort(ctx, rayJob)
	if err != nil {
		return server, fmt.Errorf("starting the results server on %s: %w", h.pod, err)
	}
	endpoint, err := s.kube.Connect(ctx, h.pod, port, results.ProbePath)
	return results.Remote{URL: endpoint.URL, HTTP: endpoint.HTTP, Token: token}, err
}

func serverPort(ctx context.Context, rayJob submit.Job) (port int, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, serverTimeout, fmt.Errorf("it did not start within %v", serverTimeout))
	defer cancel()
	for {
		state, _ := rayJob.Client.Job(ctx, rayJob.ID) // the next poll repeats a failed request
		log, _ := rayJob.Client.Logs(ctx, rayJob.ID)
		for line := range strings.Lines(log) {
			if _, err := fmt.Sscanf(line, results.PortLine, &port); err == nil && strings.HasSuffix(line, "\n") {
				return port, nil
			}
		}
		if state.Status.Done() {
			return 0, errors.New(state.Message)
		}
		select {
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-time.After(300 * time.Millisecond):
		}
	}
}

// postponeShutdown keeps KubeRay from deleting the cluster during a fetch. The delay is
// bounded, so a client that dies here cannot leave it running for good.
func (s *session) postponeShutdown(ctx context.Context) error {
	ttl := fetchGrace
	if end := s.job.Status.EndTime; end != nil {
		ttl += time.Since(end.Time)
	}
	if !s.job.Spec.ShutdownAfterJobFinishes || ttl <= seconds(s.job.Spec.TTLSecondsAfterFinished) {
		return nil
	}
	return s.patch(ctx, nil, map[string]any{"ttlSecondsAfterFinished": int32(ttl.Seconds())})
}

func (s *session) printResults(got fetched, succeeded bool) {
	has := func(name string) bool {
		return slices.ContainsFunc(got.files, func(f results.File) bool { return f.Name == name })
	}
	if has("model/config.json") {
		s.printf("model:  %s", filepath.Join(got.dir, "model"))
	}
	if !succeeded {
		s.printf("logs:   %s", filepath.Join(got.dir, "logs"))
	}
	if has("report.html") {
		s.printf("report: %s", filepath.Join(got.dir, "report.html"))
	}
}
