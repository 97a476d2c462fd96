// Package rayjob implements gofsdp deploy run, status, fetch and delete: it takes a RayJob
// from its creation to verified results on this machine. All state is in the RayJob and in
// the run directory, so a command that is killed at any point can be repeated. Errors carry
// their exit codes.
package rayjob

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/thirdparty"
	"github.com/gofsdp/gofsdp/internal/cluster/submit"
	"github.com/gofsdp/gofsdp/internal/storage/store"
)

const (
	// Written by deploy render.
	configAnnotation = "gofsdp-config"
	digestAnnotation = "gofsdp-manifest-digest"
	configVariable   = "GOFSDP_CONFIG"
	// creatorAnnotation tells a RayJob of deploy run from one that was applied.
	creatorAnnotation = "gofsdp-created-by"
	// inputsAnnotation holds the inputDigests of the current Ray job.
	inputsAnnotation = "gofsdp-inputs"
	// retryAnnotation is the Ray job of --retry. KubeRay tracks it only after session.reopen.
	retryAnnotation = "gofsdp-retry-job"
	// directoryAnnotation is the name of the run directory, where the launcher chose it.
	directoryAnnotation = "gofsdp-run-directory"
	// fetchedAnnotation is the Ray job whose final results a client has verified.
	fetchedAnnotation = "gofsdp-fetched-job"
	// releaseAnnotation lets deploy fetch release an ended job's workers. Without deletion
	// rules, the spec does not show whether the RayJob was created with --keep-cluster.
	releaseAnnotation = "gofsdp-release-workers"
	// noCheckpointsAnnotation means that deploy run has turned run.checkpoint.every: auto into off.
	noCheckpointsAnnotation = "gofsdp-checkpoints-dropped"

	gpuResource = "nvidia.com/gpu"
)

// job is a RayJob that deploy render wrote.
type job struct{ rayv1.RayJob }

func (j *job) asOwner() metav1.OwnerReference {
	return metav1.OwnerReference{APIVersion: rayv1.GroupVersion.String(), Kind: "RayJob", Name: j.Name, UID: j.UID}
}

// pods returns the label selector of the cluster's "head" or "worker" pods.
func (j *job) pods(nodeType string) string {
	return clusterLabel + "=" + j.Status.RayClusterName + "," + nodeTypeLabel + "=" + nodeType
}

func (j *job) String() string { return "RayJob " + j.Namespace + "/" + j.Name }

func (j *job) interactive() bool { return j.Spec.SubmissionMode == rayv1.InteractiveMode }

// ownsCluster reports whether deleting the RayJob deletes its cluster.
func (j *job) ownsCluster() bool { return j.Spec.RayClusterSpec != nil }

// hasProxy reports whether the RayJob's pods have their own token, which KubeRay lacks.
func (j *job) hasProxy() bool {
	return j.ownsCluster() && deploy.HasProxy(j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec)
}

// ended reports whether KubeRay has given its final verdict.
func (j *job) ended() bool {
	status := j.Status.JobDeploymentStatus
	return rayv1.IsJobDeploymentTerminal(status) || status == "ValidationFailed" // KubeRay 1.5 and later
}

// retried reports whether the RayJob's status describes an earlier job than the current one.
func (j *job) retried() bool { return j.hasRetry() && j.Annotations[retryAnnotation] != j.Status.JobId }

// hasRetry reports whether --retry has replaced the RayJob's first Ray job.
func (j *job) hasRetry() bool { return j.Annotations[retryAnnotation] != "" }

// settled reports whether KubeRay has given its verdict on the current job.
func (j *job) settled() bool { return j.ended() && !j.retried() }

// rayJobID returns the ID of the Ray job that trains, or will. It may be empty until
// KubeRay has chosen one.
func (j *job) rayJobID() string {
	id := cmp.Or(j.Annotations[retryAnnotation], j.Spec.JobId)
	if j.interactive() {
		return cmp.Or(id, fmt.Sprintf("%s-%.8s", j.Name, j.UID))
	}
	return cmp.Or(id, j.Status.JobId)
}

// awaitsUpload reports whether nothing trains until a client submits the job.
func (j *job) awaitsUpload() bool { return j.interactive() && j.Spec.JobId == "" && !j.ended() }

// configText returns the embedded run config, or "" if gofsdp did not render the RayJob.
func (j *job) configText() string {
	return cmp.Or(j.Annotations[configAnnotation], j.runtimeEnv().Variables[configVariable])
}

// config parses the embedded run config, without the keys that this release does not know.
func (j *job) config() *config.Config {
	cfg := new(config.Config)
	config.Bind(cfg).Load("config", []byte(j.configText()))
	return cfg
}

type runtimeEnv struct {
	WorkingDir string            `json:"working_dir"`
	Variables  map[string]string `json:"env_vars"`
}

func (j *job) runtimeEnv() (env runtimeEnv) {
	_ = yaml.Unmarshal([]byte(j.Spec.RuntimeEnvYAML), &env) // KubeRay reports a malformed one
	return env
}

// A location is where a job's run directory is.
type location struct {
	storage string // run.storage_path in the pods
	local   string // run.name or, if that is unset, the name that deploy run gives the run
	name    string // of the directory in storage: local, unless the launcher chose another
	named   bool   // the config has a run.name
	claim   string // the volume claim that holds storage, if any
}

func (l location) onS3() bool    { return store.IsURI(l.storage) }
func (l location) durable() bool { return l.onS3() || l.claim != "" }
func (l location) path() string  { return store.Join(l.storage, l.name) }

func (l location) String() string {
	switch {
	case l.onS3():
		return l.path()
	case l.claim != "":
		return l.path() + " on the claim " + l.claim
	}
	return l.path() + " on the head pod"
}

// check rejects names that would lead out of their directory. They come from the cluster,
// where anyone who may patch RayJobs can set them.
func (l location) check() error { return cmp.Or(checkDirName(l.local), checkDirName(l.name)) }

func checkDirName(name string) error {
	if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\\\x00") {
		return exit.User(fmt.Errorf("the cluster gives the run the name %q, which is not the name of a single directory; check who has changed the RayJob", name))
	}
	return nil
}

// location reads only the two keys that it needs, so that it works for a RayJob of any release.
func (j *job) location() location {
	cfg := j.config()
	l := location{storage: deploy.Options{}.StoragePath(cfg.Run.StoragePath), local: cfg.Run.Name, named: cfg.Run.Name != ""}
	if !l.named {
		l.local = strings.TrimPrefix(j.Name, "gofsdp-") + j.CreationTimestamp.UTC().Format("-20060102-150405")
	}
	l.name = l.local
	if !l.named {
		l.name = cmp.Or(j.Annotations[directoryAnnotation], l.local)
	}
	if !j.ownsCluster() {
		return l
	}
	head := j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec
	for _, volume := range head.Volumes {
		for _, container := range head.Containers {
			for _, mount := range container.VolumeMounts {
				below, err := filepath.Rel(mount.MountPath, l.storage)
				if mount.Name == volume.Name && volume.PersistentVolumeClaim != nil && err == nil && filepath.IsLocal(below) {
					l.claim = volume.PersistentVolumeClaim.ClaimName
				}
			}
		}
	}
	return l
}

// origin names the run directory's place. Local copies record it, so its form must not change.
func (j *job) origin() string {
	l := j.location()
	l.name = l.local
	if l.durable() {
		return l.String()
	}
	return fmt.Sprintf("%v of %v (%s)", l, j, j.UID)
}

// count reads an optional number of the API.
func count(n *int32) int32 { return *cmp.Or(n, new(int32)) }

// size describes the pods that cost money.
func (j *job) size() string {
	var pods, gpus int64
	for _, group := range j.Spec.RayClusterSpec.WorkerGroupSpecs {
		replicas := int64(count(group.Replicas))
		pods += replicas
		for _, container := range group.Template.Spec.Containers {
			perPod := container.Resources.Limits[gpuResource]
			gpus += replicas * perPod.Value()
		}
	}
	size := "a head and " + text.Count(int(pods), "worker pod")
	if gpus > 0 {
		size += " with " + text.Count(int(gpus), "GPU")
	}
	return size
}

// resources returns the sorted names of the resources that the RayJob's own pods request.
func (j *job) resources() (names []string) {
	if !j.ownsCluster() {
		return nil
	}
	containers := j.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec.Containers
	for _, group := range j.Spec.RayClusterSpec.WorkerGroupSpecs {
		containers = slices.Concat(containers, group.Template.Spec.Containers)
	}
	for _, container := range containers {
		for name := range container.Resources.Requests {
			names = append(names, string(name))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// verdict returns the outcome of an ended RayJob whose Ray job can no longer be asked.
func (j *job) verdict() error {
	s := j.Status
	switch {
	case s.JobStatus == rayv1.JobStatusSucceeded:
		return nil
	case s.JobStatus == rayv1.JobStatusStopped:
		return exit.WithCode(errors.New(j.String()+" was stopped"), exit.Terminated)
	}
	if err := submit.InstallError(s.Message); err != nil {
		return fmt.Errorf("%v: %w", j, err)
	}
	code := exit.Lost
	switch reported, ok := thirdparty.RayExitCode(s.Message); {
	case s.Reason == rayv1.DeadlineExceeded, s.Reason == rayv1.PreRunningDeadlineExceeded:
		code = exit.Hung
	case s.Reason == rayv1.ValidationFailed:
		code = exit.Usage
	case ok:
		code = reported
	}
	return exit.WithCode(fmt.Errorf("%v failed (%s): %s", j, s.Reason, strings.TrimSpace(s.Message)), code)
}
