package rayjob

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
)

const (
	// startTimeout is how long workers may hold their nodes before the job is submitted.
	startTimeout = 30 * time.Minute
	// holdCheckInterval is how often a client that applies startTimeout looks at the workers.
	holdCheckInterval = 30 * time.Second
)

// startLimit returns how long KubeRay lets the job take to start, or 0 without a limit.
func (j *job) startLimit() time.Duration { return seconds(count(j.Spec.PreRunningDeadlineSeconds)) }

func (j *job) hasStartDeadline() bool { return j.startLimit() > 0 }

func (j *job) startDeadline() string {
	start := j.CreationTimestamp.Time
	if j.Status.StartTime != nil {
		start = j.Status.StartTime.Time
	}
	return start.Add(j.startLimit()).Format(time.TimeOnly)
}

// starting reports whether KubeRay has created a cluster on which no job runs yet.
func (j *job) starting() bool {
	status := j.Status.JobDeploymentStatus
	return status == rayv1.JobDeploymentStatusInitializing || status == rayv1.JobDeploymentStatusWaiting
}

// extendStartDeadline gives a job that has not started startTimeout from now. Unless force is
// set, it does so only while no worker holds a node: waiting for capacity costs nothing.
func (s *session) extendStartDeadline(ctx context.Context, force bool) {
	j, limit := s.job, s.job.startLimit()
	set := func(limit time.Duration) {
		_ = s.patch(ctx, nil, map[string]any{"preRunningDeadlineSeconds": int32(limit.Seconds())}) // the next poll tries again
	}
	// KubeRay's retry resets the start time, and must not inherit the extension.
	if j.Status.JobDeploymentStatus == rayv1.JobDeploymentStatusRunning && limit > startTimeout && j.Annotations[creatorAnnotation] != "" {
		set(startTimeout)
	}
	if !j.hasStartDeadline() || j.Status.StartTime == nil || !j.starting() {
		return
	}
	want := time.Since(j.Status.StartTime.Time) + startTimeout
	if want-limit < startTimeout/6 {
		return
	}
	holding, err := s.kube.AnyScheduled(ctx, j.pods("worker"))
	if force || !holding && (err == nil || kube.StatusCode(err) == http.StatusForbidden) {
		set(want)
	}
}

// startTimeoutError means that workers have held their nodes for startTimeout without a job.
type startTimeoutError struct{ reasons []string }

func (e *startTimeoutError) Error() string {
	return fmt.Sprintf("the job has not started after its workers held their nodes for %.0f minutes: %s", startTimeout.Minutes(), strings.Join(e.reasons, "; "))
}

// holdTimer measures for how long workers have held a node while a job waits to start.
type holdTimer struct {
	since   time.Time // zero while none does
	checked time.Time
}

// checkStartTimeout applies startTimeout where KubeRay does not: before 1.6, under Kueue, and to
// a manifest without --release-workers. It is called at each poll with the reasons to wait.
// A failed request decides nothing.
func (f *follower) checkStartTimeout(ctx context.Context, reasons []string) error {
	j := f.job
	timer := &f.holdTimer
	now := time.Now()
	if len(reasons) == 0 || !j.starting() && !f.restoring || !j.ownsCluster() || j.hasStartDeadline() || f.keepsCluster(f.request) {
		*timer = holdTimer{}
		return nil
	}
	if now.Sub(timer.checked) < holdCheckInterval {
		return nil
	}
	timer.checked = now
	switch holding, err := f.kube.AnyScheduled(ctx, j.pods("worker")); {
	case err != nil:
	case !holding:
		timer.since = time.Time{}
	case timer.since.IsZero():
		timer.since = now
	case now.Sub(timer.since) >= startTimeout:
		return exit.WithCode(&startTimeoutError{reasons}, exit.Hung)
	}
	return nil
}

// abandonStart frees the workers of a job that cannot start, and returns cause.
// The head of a retry stays, because it may have the only checkpoints.
func (f *follower) abandonStart(ctx context.Context, cause error) error {
	if f.mismatch != nil && !f.restoring { // the RayJob is not the one that was asked for
		return f.leave(ctx, f.mismatch)
	}
	if f.job.started() {
		f.releaseWorkers(ctx)
		return f.leave(ctx, cause)
	}
	if err := f.delete(ctx); err != nil {
		return f.leave(ctx, fmt.Errorf("%w; %w", cause, err))
	}
	return cause
}
