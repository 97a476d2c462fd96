package rayjob

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/bundle"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/results"
	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/submit"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/internal/progress"
)

// serverTimeout is how long the results server may take to start.
const serverTimeout = 5 * time.Minute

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
	s.printf("starting the results server on %s", h.pod)
	l, token := s.job.location(), rand.Text()
	args := []string{"serve-results", "--storage=" + l.storage, "--name=" + l.name, "--job=" + s.job.rayJobID(), "--token-digest=" + results.TokenDigest(token)}
	rayJob, err := submit.Command(ctx, h.dashboard, args, bundle.Options{Binary: binary}, nil, io.Discard)
	var name string
	var port int
	if err == nil {
		name, port, err = awaitServer(ctx, rayJob)
	}
	if err == nil && name != l.name { // a retry needs it to resume
		err = s.patch(ctx, map[string]string{directoryAnnotation: name}, nil)
	}
	if err != nil {
		return server, fmt.Errorf("starting the results server on %s: %w", h.pod, err)
	}
	endpoint, err := s.kube.Connect(ctx, h.pod, port, results.ProbePath)
	return results.Remote{URL: endpoint.URL, HTTP: endpoint.HTTP, Token: token}, err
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
			return "", 0, errors.New(state.Message)
		}
	}
	return "", 0, context.Cause(ctx)
}
