package rayjob

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/cluster/results"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
)

// serverTimeout is how long the results server may take to start.
const serverTimeout = 5 * time.Minute

var errServerExited = errors.New("it exited")

// startServer runs gofsdp serve-results on the head, as another Ray job. Unlike Ray's log
// API, it can continue a download, and unlike kubectl cp, it needs no permission to exec.
// It returns the name of the directory that the server has found at l, or for the Ray job.
func (s *session) startServer(ctx context.Context, l location, jobID, binary string) (server results.Remote, name string, _ error) {
	var h *head
	err := s.await(ctx, func() (reasons []string, err error) {
		switch h, reasons, err = s.tryConnect(ctx); {
		case errors.Is(err, errNoCluster), errors.Is(err, errNoHead):
			err = exit.WithCode(errNoCluster, exit.Lost)
		case len(reasons) > 0: // a head that stays unready is an outage
			err = errors.New(strings.Join(reasons, "; "))
		}
		return nil, err
	})
	if s.deleted {
		err = exit.WithCode(errNoCluster, exit.Lost)
	}
	if err != nil {
		return server, "", err
	}
	s.printf("starting the results server on %s", h.pod)
	args := []string{"serve-results", "--storage=" + l.storage, "--name=" + l.name, "--job=" + jobID}
	if l.onS3() {
		args = append(args, "--work-dir")
	}
	if server, name, err = s.runServer(ctx, h, binary, args...); err != nil {
		err = fmt.Errorf("starting the results server on %s: %w", h.pod, err)
	}
	return server, name, err
}

// runServer runs a command of results.ServeClient on the head, and connects to it.
func (s *session) runServer(ctx context.Context, h *head, binary string, args ...string) (server results.Remote, name string, _ error) {
	token := rand.Text()
	rayJob, err := submit.Command(ctx, h.dashboard,
		append(args, "--token-digest="+results.TokenDigest(token)), bundle.Options{Binary: binary}, nil, io.Discard)
	var port int
	if err == nil {
		name, port, err = awaitServer(ctx, rayJob)
	}
	if err == nil {
		err = checkDirName(name)
	}
	if err != nil {
		return server, "", err
	}
	endpoint, err := s.kube.Connect(ctx, h.pod, port, results.ProbePath)
	return results.Remote{URL: endpoint.URL, HTTP: endpoint.HTTP, Token: token}, name, err
}

// awaitServer returns the name of the directory that a server has found, and its port.
func awaitServer(ctx context.Context, rayJob submit.Job) (name string, port int, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, serverTimeout, fmt.Errorf("it did not start within %v", serverTimeout))
	defer cancel()
	for progress.Sleep(ctx, 300*time.Millisecond) == nil {
		state, _ := rayJob.Client.Job(ctx, rayJob.ID) // the next poll repeats a failed request
		log, _ := rayJob.Client.Logs(ctx, rayJob.ID)
		for line := range strings.Lines(log) {
			if _, err := fmt.Sscanf(line, results.ReadyLine, &name, &port); err == nil && strings.HasSuffix(line, "\n") {
				return name, port, nil
			}
		}
		if state.Status.Done() {
			return "", 0, fmt.Errorf("%w: %s", errServerExited, strings.TrimSpace(state.Message))
		}
	}
	return "", 0, context.Cause(ctx)
}
