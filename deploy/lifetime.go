package deploy

import (
	"slices"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

const (
	// shutdownDelaySeconds lets log followers finish before the cluster is deleted.
	shutdownDelaySeconds = 30
	// startTimeoutSeconds bounds the time from a cluster's creation to its job's submission.
	startTimeoutSeconds = 30 * 60
)

// A lifetime says what KubeRay deletes when the job ends.
//
// The head is deleted only if the launcher's exit implies that the results are stored. On a
// claim every exit does. On S3 a success does, and so does a failure unless the head has
// provenance.HeadKeptVariable: without it, the launcher runs until S3 has the model.
type lifetime int

const (
	keepCluster lifetime = iota
	deleteCluster
	deleteWorkers          // the head keeps the results
	deleteClusterIfSuccess // and otherwise the workers
)

func (o Options) lifetime(w Workload) lifetime {
	switch {
	case o.KeepCluster || o.RayCluster != "":
		return keepCluster
	case !o.durable(w) && o.ReleaseWorkers:
		return deleteWorkers
	case !o.durable(w):
		return keepCluster
	case isS3(w.StoragePath) && o.ReleaseWorkers && o.backoffLimit(w) == 0: // a retry deletes the head
		return deleteClusterIfSuccess
	}
	return deleteCluster
}

// deletesCluster reports whether KubeRay deletes the cluster when the job succeeds.
func (o Options) deletesCluster(w Workload) bool {
	return o.lifetime(w) == deleteCluster || o.lifetime(w) == deleteClusterIfSuccess
}

func (o Options) backoffLimit(w Workload) int32 {
	if !o.canRetry(w) {
		return 0
	}
	return valueOr(o.BackoffLimit, defaultBackoffLimit)
}

// applyLifetime returns a copy of job with the lifetime's settings.
func applyLifetime(job *rayv1.RayJob, w Workload, o Options) *rayv1.RayJob {
	job = job.DeepCopy()
	if o.ReleaseWorkers {
		job.Spec.PreRunningDeadlineSeconds = new(int32(startTimeoutSeconds))
	}
	succeeded := rayv1.DeletionCondition{JobStatus: new(rayv1.JobStatusSucceeded)}
	// The deployment's status also covers a job that never started or ran out of time.
	failed := rayv1.DeletionCondition{JobDeploymentStatus: new(rayv1.JobDeploymentStatusFailed)}
	rules := []rayv1.DeletionRule{{Policy: rayv1.DeleteWorkers, Condition: succeeded}, {Policy: rayv1.DeleteWorkers, Condition: failed}}
	switch o.lifetime(w) {
	case deleteCluster:
		job.Spec.ShutdownAfterJobFinishes, job.Spec.TTLSecondsAfterFinished = true, shutdownDelaySeconds
	case deleteClusterIfSuccess:
		succeeded.TTLSeconds = shutdownDelaySeconds
		rules = append(rules, rayv1.DeletionRule{Policy: rayv1.DeleteCluster, Condition: succeeded})
		head := &job.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec.Containers[0]
		head.Env = append(slices.Clip(head.Env), corev1.EnvVar{Name: provenance.HeadKeptVariable, Value: "1"})
		fallthrough
	case deleteWorkers:
		job.Spec.DeletionStrategy = &rayv1.DeletionStrategy{DeletionRules: rules}
	}
	return job
}

func (o Options) validateLifetime(p *problems) {
	if o.ReleaseWorkers && (o.KeepCluster || o.Queue != "") {
		p.add("--release-workers", "cannot be combined with --keep-cluster or --queue, which decide the cluster's lifetime themselves")
	}
}
