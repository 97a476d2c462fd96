package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/cmd/gofsdp/internal/submit"
	"github.com/gofsdp/gofsdp/internal/exit"
	"github.com/gofsdp/gofsdp/ray"
)

// observation is the state of the Ray job, which after a retry KubeRay does not track.
type observation struct {
	status           string
	ended, succeeded bool
	log              string
}

// observe asks Ray about the job. If that fails, the result has KubeRay's last knowledge.
func (s *session) observe(ctx context.Context) (observation, error) {
	o := observation{status: string(s.job.Status.JobStatus)}
	if o.ended = s.job.settled(); o.ended {
		o.succeeded = s.job.verdict() == nil
	}
	h, err := s.connect(ctx)
	if err != nil {
		return o, err
	}
	state, err := h.dashboard.Job(ctx, s.job.rayJobID())
	if submit.StatusCode(err) == http.StatusNotFound && o.status != "" {
		o.status, o.ended = "unknown to Ray, whose head has restarted", o.ended || s.job.interactive()
		return o, nil
	} else if err != nil {
		return o, err
	}
	o = observation{status: string(state.Status), ended: state.Status.Done(), succeeded: state.Status == ray.Succeeded}
	o.log, err = h.dashboard.Logs(ctx, s.job.rayJobID())
	return o, err
}

// Status prints a RayJob's state, why it waits, the end of its log, and what it costs.
func Status(ctx context.Context, t Target, out io.Writer) error {
	const logLines = 5
	s, err := openExisting(ctx, t, out)
	if err != nil {
		return err
	}
	s.printf("%v: %s, created %s", s.job, cmp.Or(s.job.Status.JobDeploymentStatus, "New"), s.job.CreationTimestamp.Format(time.DateTime))
	reasons := s.pending(ctx)
	hasCluster := true
	switch {
	case len(reasons) > 0:
	case s.job.awaitsUpload():
		reasons = []string{"for gofsdp deploy run to upload the job"}
	default:
		state, err := s.observe(ctx)
		s.printf("Ray job %s: %s", s.job.rayJobID(), cmp.Or(state.status, "not started"))
		lines := strings.Split(strings.TrimSpace(cmp.Or(state.log, s.job.Status.Message)), "\n")
		for _, line := range lines[max(0, len(lines)-logLines):] {
			s.printf("  %s", line)
		}
		if hasCluster = !errors.Is(err, errNoCluster); err != nil && hasCluster && state.status != "" {
			s.printf("cannot ask Ray: %v", err)
		}
		if hasCluster && !state.ended {
			reasons = s.clusterProblems(ctx)
		}
		s.printf("results: %v", s.job.location())
		if !s.isFetched() && (hasCluster || s.job.location().onS3()) {
			s.printf("fetch them: %s", s.command("fetch"))
		}
	}
	for _, reason := range reasons {
		s.printf("waiting: %s", reason)
	}
	if hasCluster {
		s.printCost()
	} else {
		s.printf("the cluster is gone; remove the RayJob: %s", s.command("delete"))
	}
	return ctx.Err()
}

func (s *session) isFetched() bool { return s.job.Annotations[fetchedAnnotation] == s.job.rayJobID() }

// Delete deletes a RayJob and its cluster, which stops a running job. Without force, it
// refuses to delete the only copy of results that were not fetched.
func Delete(ctx context.Context, t Target, force bool, out io.Writer) error {
	s, err := openExisting(ctx, t, out)
	if err != nil {
		return err
	}
	j := s.job
	if !force && j.ownsCluster() && !j.location().durable() && !j.awaitsUpload() && !s.isFetched() && len(s.pending(ctx)) == 0 {
		if _, _, err := s.tryConnect(ctx); !errors.Is(err, errNoCluster) && !errors.Is(err, errNoHead) {
			return exit.User(fmt.Errorf("%v has results or checkpoints that exist only on its head pod; once the job has ended, fetch them (%s, and --checkpoints if it failed), or pass --force to lose them", j, s.command("fetch")))
		}
	}
	return s.explain(ctx, s.delete(ctx))
}
