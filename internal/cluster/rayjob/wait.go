package rayjob

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
)

const (
	clusterLabel  = "ray.io/cluster"
	nodeTypeLabel = "ray.io/node-type"

	// reminderInterval is how long a wait may print nothing.
	reminderInterval = time.Minute
	// outageTimeout is how long the API server, or a head that is ready, may be unreachable.
	outageTimeout = 5 * time.Minute
	// operatorDelay is how long KubeRay may ignore a new RayJob before that is worth a line.
	operatorDelay = 15 * time.Second
)

// pollInterval is a variable for tests of long waits.
var pollInterval = time.Second

// workerPodProblem matches a reason of kube.PendingPods by the name that KubeRay gives a worker pod.
var workerPodProblem = lazyregexp.New(`^pod \S+-worker-\w+: `)

// workerSizeFlags says what sets each request of a worker.
var workerSizeFlags = map[corev1.ResourceName]string{
	corev1.ResourceCPU: "--worker-cpu", corev1.ResourceMemory: "--worker-memory", corev1.ResourceEphemeralStorage: "--worker-disk",
	gpuResource: "one per rank on its node", "vpc.amazonaws.com/efa": "--efa",
}

// await calls step with the current RayJob until it gives no reason to wait, and prints
// each reason when it first appears. An error of step that has an exit code is final; others,
// and those of the API server, are final after outageTimeout.
func (s *session) await(ctx context.Context, step func() (reasons []string, _ error)) error {
	var shown []string
	start := time.Now()
	for healthy, printed := start, start; ; {
		var reasons []string
		err := s.refresh(ctx)
		if kube.StatusCode(err) == http.StatusNotFound {
			err, s.deleted = exit.WithCode(fmt.Errorf("%v was deleted", s.job), exit.Lost), true
		} else if err == nil {
			reasons, err = step()
		}
		switch code := kube.StatusCode(err); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil && len(reasons) == 0:
			return nil
		case err == nil:
			healthy = time.Now()
		case exit.Code(ctx, err) != exit.Failure:
			return err
		case code == http.StatusForbidden:
			return s.explain(ctx, err)
		case time.Since(healthy) > outageTimeout:
			if code == http.StatusUnauthorized {
				err = s.explain(ctx, err)
			}
			return exit.WithCode(err, exit.Lost)
		default:
			reasons = []string{err.Error()}
		}
		if time.Since(printed) > reminderInterval {
			shown = nil
		}
		for _, reason := range reasons {
			if !slices.Contains(shown, reason) {
				s.printf("waiting (%v): %s", time.Since(start).Round(time.Second), reason)
				shown, printed = append(shown, reason), time.Now()
			}
		}
		if err := progress.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// pending says why the RayJob's cluster cannot take a job yet. It returns nothing if it can,
// or if the RayJob has ended.
func (s *session) pending(ctx context.Context) []string {
	j := s.job
	switch j.Status.JobDeploymentStatus {
	case rayv1.JobDeploymentStatusNew:
		if event := s.kube.LastEvent(ctx, j); event != "" {
			return []string{"KubeRay reports " + event}
		} else if time.Since(j.CreationTimestamp.Time) > operatorDelay && len(j.Finalizers) == 0 {
			return []string{"KubeRay has not picked up the RayJob; check that its operator runs and watches the namespace " + j.Namespace}
		}
		return []string{"for KubeRay to accept the RayJob"}
	case rayv1.JobDeploymentStatusSuspended, rayv1.JobDeploymentStatusSuspending:
		return []string{"the RayJob is suspended; with Kueue, until its queue has the quota. Kueue never admits it unless each of " +
			strings.Join(j.resources(), ", ") + " is in the ClusterQueue's coveredResources or in Kueue's excludeResourcePrefixes; see: kubectl -n " + j.Namespace + " describe workloads"}
	case rayv1.JobDeploymentStatusRetrying:
		return []string{"KubeRay is replacing the cluster to try again"}
	case rayv1.JobDeploymentStatusInitializing:
		if reasons := s.clusterProblems(ctx); len(reasons) > 0 {
			return append(reasons, s.workerSizeHint(reasons)...)
		}
		return []string{"for the cluster's pods"}
	}
	return nil
}

// workerSizeHint names the requests for which the scheduler has rejected a worker, and their flags.
// The scheduler gives no amounts, and the nodes may be smaller than the assumed instance type.
func (s *session) workerSizeHint(reasons []string) []string {
	if !s.job.ownsCluster() {
		return nil
	}
	var lacking []string
	for _, group := range s.job.Spec.RayClusterSpec.WorkerGroupSpecs {
		for _, container := range group.Template.Spec.Containers {
			for name, amount := range container.Resources.Requests {
				rejected := slices.ContainsFunc(reasons, func(reason string) bool {
					return workerPodProblem.MatchString(reason) && thirdparty.SchedulerLacks(reason, string(name))
				})
				if flag := workerSizeFlags[name]; rejected && flag != "" {
					lacking = append(lacking, fmt.Sprintf("%s: %v (%s)", name, &amount, flag))
				}
			}
		}
	}
	if len(lacking) == 0 {
		return nil
	}
	slices.Sort(lacking)
	return []string{fmt.Sprintf("each worker requests %s; if no node is that large, start again with smaller requests or your nodes' instance type, after: %s",
		strings.Join(lacking, ", "), s.command("delete"))}
}

// clusterProblems says which of the cluster's pods are missing or not ready, and why.
func (s *session) clusterProblems(ctx context.Context) []string {
	reasons, _, err := s.kube.PendingPods(ctx, clusterLabel+"="+s.job.Status.RayClusterName)
	if kube.StatusCode(err) == http.StatusForbidden {
		reasons = []string{"for the cluster's pods; seeing why needs permission to list pods"}
	}
	// A quota or a missing service account leaves no pod to ask.
	switch c, err := s.cluster(ctx); {
	case err == nil:
		for _, condition := range c.Status.Conditions {
			if condition.Type == string(rayv1.RayClusterReplicaFailure) && condition.Status == "True" {
				reasons = append(reasons, "KubeRay reports "+strings.Join(strings.Fields(condition.Message), " "))
			}
		}
		if len(reasons) == 0 && s.job.Status.JobDeploymentStatus == rayv1.JobDeploymentStatusInitializing {
			if event := s.kube.LastEvent(ctx, c); event != "" {
				reasons = append(reasons, "KubeRay reports "+event)
			}
		}
	case errors.Is(err, errNoCluster):
		if event := s.kube.LastEvent(ctx, s.job); event != "" {
			reasons = append(reasons, "KubeRay reports "+event)
		}
	}
	return reasons
}

// tryConnect connects to the head. If it cannot because a pod is not ready, it says so
// instead of failing.
func (s *session) tryConnect(ctx context.Context) (h *head, reasons []string, err error) {
	if h, err = s.connect(ctx); err == nil || errors.Is(err, errNoCluster) {
		return h, nil, err
	}
	reasons, pods, listErr := s.kube.PendingPods(ctx, s.job.pods("head"))
	if listErr == nil && pods == 0 {
		return nil, nil, errNoHead
	} else if len(reasons) > 0 {
		return nil, reasons, nil
	}
	return nil, nil, err
}
