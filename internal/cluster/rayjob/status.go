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

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/ray"
)

// observation is the state of the Ray job, which after a retry KubeRay may not track.
type observation struct {
	status           string
	started          bool // the current cluster may have trained
	ended, succeeded bool
	held             bool // the launcher runs only because S3 has not accepted the model
	stale            bool // Ray could not be asked, so this is KubeRay's last knowledge
	log              string
}

// observe asks Ray about the job. The observation is valid even if that fails.
func (s *session) observe(ctx context.Context) (observation, error) {
	j := s.job
	o := observation{status: string(j.Status.JobStatus), started: j.started(), stale: true}
	if j.Status.DashboardURL == "" {
		o.ended = j.ended()
		return o, errNoCluster
	}
	h, err := s.connect(ctx)
	var state ray.Job
	if err == nil {
		state, err = h.dashboard.Job(ctx, j.rayJobID())
	}
	if err == nil {
		o = observation{status: string(state.Status), started: true, ended: state.Status.Done(), succeeded: state.Status == ray.Succeeded}
		o.log, err = h.dashboard.Logs(ctx, j.rayJobID())
		o.held, o.stale = !o.ended && strings.Contains("\n"+o.log, "\n"+text.HeldPrefix), err != nil
		return o, err
	}
	// KubeRay's verdict at a deadline does not stop the job.
	unknown := submit.StatusCode(err) == http.StatusNotFound
	o.ended = j.settled() && (rayv1.IsJobTerminal(j.Status.JobStatus) || unknown || errors.Is(err, errNoCluster))
	o.succeeded = o.ended && j.verdict() == nil
	if unknown && o.status != "" {
		o.status, o.ended = "unknown to Ray, whose head has restarted", o.ended || j.interactive()
		return o, nil
	}
	return o, err
}

// started reports whether KubeRay knows of a Ray job on the current cluster.
func (j *job) started() bool {
	return j.hasRetry() || j.Status.DashboardURL != "" && (!j.interactive() || j.Spec.JobId != "")
}

// Status prints a RayJob's state, why it waits, the end of its log, and what it costs.
func Status(ctx context.Context, t Target, out io.Writer) error {
	const logLines = 5
	s, err := openExisting(ctx, t, out)
	if errors.Is(err, errGPUCheck) {
		return s.printGPUCheckStatus(ctx)
	} else if err != nil {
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
		if state.held {
			s.printf("S3 has not accepted the model, which exists only on the head pod")
		}
		if hasCluster && !state.ended {
			reasons = s.clusterProblems(ctx)
		}
		s.printf("results: %v", s.job.location())
		if !s.isFetched() && (hasCluster || s.job.location().durable()) {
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
	if errors.Is(err, errGPUCheck) {
		return s.delete(ctx)
	} else if err != nil {
		return err
	}
	if !force {
		if state, _ := s.observe(ctx); s.holdsOnlyCopy(ctx, state, s.isFetched()) {
			what, flags := "has results or checkpoints", ", and --checkpoints if it failed"
			if s.job.location().onS3() {
				what, flags = "may have results", ""
			}
			return exit.User(fmt.Errorf("%v %s that exist only on its head pod; once the job has ended, fetch them (%s%s), or pass --force to lose them", s.job, what, s.command("fetch"), flags))
		}
	}
	return s.delete(ctx)
}
