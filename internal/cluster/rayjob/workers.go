package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
)

// releaseTimeout is how long a fetch waits for the pods of released workers to end.
const releaseTimeout = time.Minute

// releasesWorkers reports whether KubeRay deletes the workers when the job ends, and keeps the head.
func (j *job) releasesWorkers() bool { return j.Spec.DeletionStrategy != nil }

// withWorkerRelease returns the manifest with --release-workers if the cluster's CRD has its
// fields, which KubeRay 1.6 added, and otherwise m with a warning about what stays running.
func (s *session) withWorkerRelease(ctx context.Context, r Request, m *manifest) (*manifest, error) {
	if o := r.Render; o.ReleaseWorkers || o.KeepCluster || o.Queue != "" || o.RayCluster != "" {
		return m, nil
	}
	if !r.portable {
		r.Render.ReleaseWorkers = true
		if releasing, err := s.renderIfAccepted(ctx, m, r.Render); releasing != nil || err != nil {
			return releasing, err
		}
	}
	when := "before the job has started"
	if !m.job.location().durable() {
		when = "before the job has ended"
	}
	m.warnings = append(m.warnings, fmt.Sprintf("this KubeRay cannot release idle workers (1.6 can): if this command ends %s, the cluster (%s) keeps running until you repeat it or run: %s",
		when, m.job.size(), s.command("delete")))
	return m, nil
}

// withOperatorToken sets o.TokenAuth and returns its manifest if the cluster's CRD has authOptions, which
// KubeRay 1.5.1 added. Otherwise it returns m.
func (s *session) withOperatorToken(ctx context.Context, o *deploy.Options, m *manifest) (*manifest, error) {
	if !m.job.hasProxy() {
		return m, nil
	}
	o.TokenAuth = true
	accepted, err := s.renderIfAccepted(ctx, m, *o)
	o.TokenAuth = accepted != nil
	return cmp.Or(accepted, m), err
}

// renderIfAccepted renders m's workload with options that need a later KubeRay. It returns nil if the API server
// rejects the result. It keeps the pods' sizes, whose plans take seconds to build.
func (s *session) renderIfAccepted(ctx context.Context, m *manifest, o deploy.Options) (*manifest, error) {
	o.Attended = true
	rendered, err := deploy.Render(m.workload, o)
	if err != nil {
		return nil, exit.User(err)
	}
	parsed, err := parseManifest(rendered)
	if err != nil {
		return nil, err
	}
	err = s.kube.Create(ctx, kube.RayJobs, parsed.rayJob, true)
	if code := kube.StatusCode(err); code == http.StatusBadRequest || code == http.StatusUnprocessableEntity {
		return nil, nil
	}
	accepted := *m
	accepted.job = parsed.job
	accepted.rayJob = parsed.rayJob
	accepted.policies = parsed.policies
	return &accepted, s.explain(ctx, err)
}

func (s *session) warnIfRetryDenied(ctx context.Context, m *manifest, warn io.Writer) {
	if m.job.releasesWorkers() && !m.job.location().durable() {
		if err := s.checkRetryPermissions(ctx); err != nil {
			fmt.Fprintln(warn, "warning:", err)
		}
	}
}

func (s *session) checkRetryPermissions(ctx context.Context) error {
	for _, r := range []kube.Resource{kube.RayClusters, kube.RayJobStatus} {
		if len(s.kube.Denied(ctx, r, "patch")) > 0 {
			return exit.User(fmt.Errorf("--retry needs permission to patch %s, to bring released workers back; ask for the role that gofsdp deploy rbac now prints", r.Name))
		}
	}
	return nil
}

// releaseWorkers frees the workers of an ended job before its results are fetched. It covers
// what deletion rules do not: an operator without them, a job that was stopped, and a cluster
// whose shutdown is postponed.
func (s *session) releaseWorkers(ctx context.Context) {
	if !s.job.ownsCluster() || s.deleted {
		return
	}
	c, err := s.cluster(ctx)
	if errors.Is(err, errNoCluster) || s.released {
		return
	}
	if err == nil {
		var patch kube.JSONPatch
		for i := range c.Spec.WorkerGroupSpecs {
			if s.job.releasesWorkers() {
				patch = append(patch, setGroupField(i, "suspend", true))
			} else { // without its feature gate, KubeRay stops reconciling a cluster that has a suspended group
				patch = append(patch, setGroupField(i, "replicas", 0), setGroupField(i, "minReplicas", 0))
			}
		}
		err = s.kube.Patch(ctx, kube.RayClusters, c.Name, patch, nil)
	}
	s.released = err == nil || s.job.releasesWorkers() && s.job.Status.JobStatus != rayv1.JobStatusStopped
	if !s.released && ctx.Err() == nil && kube.StatusCode(err) != http.StatusNotFound {
		s.printf("warning: the workers keep their nodes during the fetch: %v", s.explain(ctx, err))
	}
}

// awaitRelease waits for the pods of released workers to end, and reports that their nodes are free.
func (s *session) awaitRelease(ctx context.Context) {
	state, nodes := "gone", "their nodes"
	for start := time.Now(); ; {
		holding, err := s.kube.AnyScheduled(ctx, s.job.pods("worker"))
		if err == nil && !holding {
			break
		}
		if err != nil || time.Since(start) > releaseTimeout || progress.Sleep(ctx, pollInterval) != nil {
			state = "being deleted"
			break
		}
	}
	if slices.Contains(s.job.resources(), gpuResource) {
		nodes = "the GPU nodes"
	}
	s.printf("the workers are %s, so %s can be removed now; keep the head's node until the fetch ends", state, nodes)
}

func (g workerGroup) active() bool { return !g.Suspend && g.Replicas > 0 }

func setGroupField(group int, field string, value any) map[string]any {
	return map[string]any{"op": "add", "path": fmt.Sprintf("/spec/workerGroupSpecs/%d/%s", group, field), "value": value}
}

// reopen makes an ended RayJob wait for the Ray job id, as a new one in InteractiveMode does.
// KubeRay then tracks the retry, and releases the workers again when it ends or never starts.
func (s *session) reopen(ctx context.Context, id string) error {
	spec := map[string]any{
		"submissionMode":            rayv1.InteractiveMode,
		"jobId":                     nil,
		"backoffLimit":              nil,
		"preRunningDeadlineSeconds": int32(startTimeout.Seconds()),
	}
	if err := s.patch(ctx, nil, spec); err != nil {
		return err
	}
	status := map[string]any{
		"jobDeploymentStatus": rayv1.JobDeploymentStatusWaiting, "jobId": id, "startTime": time.Now().UTC().Format(time.RFC3339),
		"jobStatus": nil, "reason": nil, "message": nil, "endTime": nil, "rayJobInfo": nil, "jobStatusCheckFailureStartTime": nil,
	}
	return s.kube.Patch(ctx, kube.RayJobStatus, s.Name, map[string]any{"metadata": map[string]any{"uid": s.job.UID}, "status": status}, nil)
}

// restoreWorkers brings back released workers for a retry, and says why they are not ready.
func (s *session) restoreWorkers(ctx context.Context) (reasons []string, _ error) {
	if !s.job.ownsCluster() {
		return nil, nil
	}
	c, err := s.cluster(ctx)
	if errors.Is(err, errNoCluster) {
		return nil, exit.WithCode(err, exit.Lost)
	} else if err != nil {
		return nil, err
	}
	waiting := []string{"for the workers to return"}
	var want int32
	var patch kube.JSONPatch
	original := s.job.Spec.RayClusterSpec.WorkerGroupSpecs
	for i, group := range c.Spec.WorkerGroupSpecs {
		want += group.Replicas
		if group.Suspend {
			patch = append(patch, setGroupField(i, "suspend", false))
		}
		if i < len(original) && group.Replicas < count(original[i].Replicas) {
			patch = append(patch, setGroupField(i, "replicas", original[i].Replicas),
				setGroupField(i, "minReplicas", count(original[i].MinReplicas)))
		}
	}
	if patch != nil {
		s.released = false
		return waiting, s.kube.Patch(ctx, kube.RayClusters, c.Name, patch, nil)
	}
	reasons, pods, err := s.kube.PendingPods(ctx, s.job.pods("worker"))
	if len(reasons) == 0 && (c.Status.ReadyWorkerReplicas < want || err == nil && int32(pods) < want) {
		reasons = waiting
	}
	return reasons, nil
}
