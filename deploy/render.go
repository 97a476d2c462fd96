package deploy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

const (
	// configVariable carries the run config to the launcher. KubeRay ignores the
	// runtime environment in InteractiveMode, so there configAnnotation holds it.
	configVariable   = "GOFSDP_CONFIG"
	configAnnotation = "gofsdp-config"

	clusterLabel = "ray.io/cluster"
	queueLabel   = "kueue.x-k8s.io/queue-name"
	// jobLabel holds the RayJob's name on its pods. KubeRay's own labels have only the
	// cluster's name, which is random.
	jobLabel = "gofsdp-job"

	gpuResource corev1.ResourceName = "nvidia.com/gpu"
	efaResource corev1.ResourceName = "vpc.amazonaws.com/efa"
)

// A Manifest is a rendered RayJob.
type Manifest struct {
	// YAML is the RayJob, followed by the objects of its token and any NetworkPolicy.
	YAML []byte
	// Instructions are commented shell commands that follow "kubectl apply": submit the
	// job if needed, fetch the results and delete the cluster.
	Instructions string
	// Warnings are about cost, durability and what Lint found.
	Warnings []string
}

// runtimeEnv is the part of Ray's runtime environment that gofsdp uses.
type runtimeEnv struct {
	WorkingDir string            `json:"working_dir,omitempty" yaml:"working_dir"`
	EnvVars    map[string]string `json:"env_vars" yaml:"env_vars"`
	Pip        any               `json:"pip,omitempty" yaml:"pip"` // a list, or a mapping with options
}

// Render returns the RayJob that runs a workload, for KubeRay 1.4.0 and later unless an
// option says otherwise. It fails rather than return a manifest in which [Lint] finds an error.
func Render(w Workload, o Options) (Manifest, error) {
	o = o.withDefaults()
	if err := o.validate(w); err != nil {
		return Manifest{}, err
	}
	job, err := newRayJob(w, o)
	if err != nil {
		return Manifest{}, err
	}
	if err := cmp.Or(exposeMetrics(job, w.MetricsListen), addDigest(job, w, o)); err != nil {
		return Manifest{}, err
	}
	text, err := encodeObjects(job, w, o)
	if err != nil {
		return Manifest{}, err
	}
	m := Manifest{
		YAML:         append([]byte(header(w, o)), text...),
		Instructions: instructions(w, o),
		Warnings:     slices.Concat(instanceWarnings(w, o), storageWarnings(w, o), diskWarnings(w, o)),
	}
	var errs []error
	for _, f := range Lint(m.YAML, LintOptions{Workload: &w}).Findings {
		inlineFix := "; " + f.Fix
		if f.Severity == SeverityError {
			errs = append(errs, errors.New(f.Reason+inlineFix))
		} else {
			m.Warnings = append(m.Warnings, f.Reason+cmp.Or(f.fixList, inlineFix))
		}
	}
	if len(errs) > 0 {
		return Manifest{}, errors.Join(errs...)
	}
	return m, nil
}

func newRayJob(w Workload, o Options) (*rayv1.RayJob, error) {
	job := &rayv1.RayJob{
		APIVersion: rayv1.GroupVersion.String(), Kind: "RayJob",
		Name: o.Name, Namespace: o.Namespace,
	}
	if o.interactive() {
		job.Spec.SubmissionMode = rayv1.InteractiveMode
		job.Annotations = map[string]string{configAnnotation: w.Config}
	} else {
		env, err := encodeYAML(runtimeEnv{WorkingDir: o.packageURL(), Pip: o.pip(w), EnvVars: map[string]string{
			configVariable:             w.Config,
			"RAY_JOB_STOP_WAIT_TIME_S": fmt.Sprint(w.graceSeconds()),
		}})
		if err != nil {
			return nil, err
		}
		// K8sJobMode passes the job through a second shell, and fails a healthy job when
		// its submitter pod loses the log stream.
		job.Spec.SubmissionMode = rayv1.HTTPMode
		if o.Sidecar {
			job.Spec.SubmissionMode = rayv1.SidecarMode
		}
		job.Spec.Entrypoint = cmp.Or(o.BinaryPath, "./gofsdp") + " launch env:" + configVariable
		job.Spec.RuntimeEnvYAML = string(env)
	}
	if o.ActiveDeadline > 0 {
		job.Spec.ActiveDeadlineSeconds = new(int32(o.ActiveDeadline / time.Second))
	}
	if o.RayCluster != "" {
		job.Spec.ClusterSelector = map[string]string{clusterLabel: o.RayCluster}
		return job, nil
	}
	job.Spec.RayClusterSpec = &rayv1.RayClusterSpec{
		RayVersion:       o.rayVersion(),
		HeadGroupSpec:    headGroup(w, o),
		WorkerGroupSpecs: []rayv1.WorkerGroupSpec{workerGroup(w, o)},
	}
	if o.canRetry(w) {
		job.Spec.BackoffLimit = new(o.backoffLimit(w))
	}
	if o.Queue != "" {
		job.Labels = map[string]string{queueLabel: o.Queue} // Kueue's webhook suspends the job
	}
	return job, nil
}

// encodeObjects returns the manifest's documents.
func encodeObjects(job *rayv1.RayJob, w Workload, o Options) ([]byte, error) {
	job = applyLifetime(job, w, o)
	var others []any
	if o.needsProxy() {
		if err := addProxy(job, o); err != nil {
			return nil, err
		}
		others = tokenObjects(o)
	}
	if o.NetworkPolicy {
		others = append(others, networkPolicy(o))
	}
	if o.operatorSendsToken() {
		job.Spec.RayClusterSpec.AuthOptions = &rayv1.AuthOptions{Mode: rayv1.AuthModeToken}
	}
	var documents [][]byte
	for _, object := range append([]any{job}, others...) {
		text, err := encodeYAML(object)
		if err != nil {
			return nil, err
		}
		documents = append(documents, text)
	}
	return bytes.Join(documents, []byte("---\n")), nil
}

func headGroup(w Workload, o Options) rayv1.HeadGroupSpec {
	pod := newPod(w, o, cmp.Or(o.HeadNodeSelector, headNodeLabel), corev1.Container{
		Name: "ray-head",
		Env:  []corev1.EnvVar{noGPUs},
		// The limits are all that the example's m7i.xlarge has. Requests of that size
		// would exceed what the node can allocate.
		Resources: corev1.ResourceRequirements{Limits: cpuAndMemory("4", "16Gi"), Requests: cpuAndMemory("2", "8Gi")},
	})
	requestDisk(&pod, o.headDisk(w))
	if o.MLflowSecret != "" {
		pod.Containers[0].EnvFrom = []corev1.EnvFromSource{
			{SecretRef: &corev1.SecretEnvSource{Name: o.MLflowSecret}},
		}
	}
	return rayv1.HeadGroupSpec{
		RayStartParams: map[string]string{"dashboard-host": "0.0.0.0", "num-cpus": "0", "num-gpus": "0"},
		Template:       newTemplate(o, pod, selectsSpot(pod) && o.resumable(w)),
	}
}

// noGPUs skips the NVIDIA runtime hook, which fails on a node without GPUs.
var noGPUs = corev1.EnvVar{Name: "NVIDIA_VISIBLE_DEVICES", Value: "void"}

func workerGroup(w Workload, o Options) rayv1.WorkerGroupSpec {
	labels, _ := parseNodeSelector(o.WorkerNodeSelector) // checked by validate
	instance, _ := w.instance(labels)
	share := instance.Share(w.RanksPerNode)
	limits := cpuAndMemory(cmp.Or(o.WorkerCPU, strconv.Itoa(max(share.CPUs, w.reservedCPUs()))), workerMemory(w, o, int64(share.MemoryGiB)))
	name := "cpu-workers"
	selector := anyNode
	gpus := 0
	adapters := 0
	env := []corev1.EnvVar{noGPUs}
	if w.GPU {
		name = "gpu-workers"
		selector = workerNodeLabel
		gpus = w.RanksPerNode
		limits[gpuResource] = *resource.NewQuantity(int64(gpus), resource.DecimalSI)
		env = []corev1.EnvVar{{Name: "NCCL_SOCKET_IFNAME", Value: "eth0"}}
	}
	if o.EFA != nil {
		adapters = *o.EFA
	} else if w.GPU && w.Nodes > 1 {
		adapters = share.EFA
	}
	if adapters > 0 {
		limits[efaResource] = *resource.NewQuantity(int64(adapters), resource.DecimalSI)
		env = append(env, corev1.EnvVar{Name: "FI_PROVIDER", Value: "efa"}, corev1.EnvVar{Name: "NCCL_NET_PLUGIN", Value: "ofi"})
	}
	pod := newPod(w, o, cmp.Or(o.WorkerNodeSelector, selector), corev1.Container{
		Name:      "ray-worker",
		Env:       append(env, noRayMonitor),
		Resources: corev1.ResourceRequirements{Limits: limits, Requests: maps.Clone(limits)},
	})
	requestDisk(&pod, o.workerDisk(w))
	addVolume(&pod, "shm", shmDir, corev1.VolumeSource{
		EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory, SizeLimit: new(resource.MustParse("16Gi"))},
	})
	if w.MemoryCacheBytes > 0 {
		addMemoryCache(&pod, w)
	}
	if w.GPU {
		pod.Tolerations = append(pod.Tolerations, parseToleration(string(gpuResource)))
		node := &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "spec.nodeName"}}
		pod.Containers[0].Env = append(pod.Containers[0].Env, corev1.EnvVar{Name: provenance.NodeVariable, ValueFrom: node})
	}
	if adapters > 0 && w.Nodes > 1 {
		pod.Affinity = sameZone(o)
	}
	if w.GPU && labels[corev1.LabelInstanceTypeStable] == "" {
		pod.Affinity = cmp.Or(pod.Affinity, &corev1.Affinity{})
		pod.Affinity.NodeAffinity = gpuNodeAffinity(w)
	}
	replicas := new(int32(w.Nodes))
	return rayv1.WorkerGroupSpec{
		GroupName: name, Replicas: replicas, MinReplicas: replicas, MaxReplicas: replicas,
		RayStartParams: map[string]string{"num-gpus": strconv.Itoa(gpus)},
		Template:       newTemplate(o, pod, selectsSpot(pod) || o.Spot),
	}
}

// newPod adds the settings that head and workers share to a container.
func newPod(w Workload, o Options, nodeSelector string, c corev1.Container) corev1.PodSpec {
	c.Image = o.image()
	c.Env = append(c.Env, corev1.EnvVar{Name: provenance.ImageVariable, Value: c.Image})
	c.Lifecycle = &corev1.Lifecycle{
		PreStop: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"/bin/bash", "-c", preStopScript}}},
	}
	c.Env = append(c.Env, o.authMode())
	for _, entry := range o.Env {
		name, value, _ := strings.Cut(entry, "=")
		c.Env = slices.DeleteFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == name })
		// The kubelet expands $(NAME), and reads $$ as $.
		c.Env = append(c.Env, corev1.EnvVar{Name: name, Value: strings.ReplaceAll(value, "$", "$$")})
	}
	if o.HFTokenSecret != "" {
		c.Env = append(c.Env, corev1.EnvVar{Name: "HF_TOKEN", ValueFrom: &corev1.EnvVarSource{
			SecretKeyRef: &corev1.SecretKeySelector{Name: o.HFTokenSecret, Key: "HF_TOKEN"},
		}})
	}
	pod := corev1.PodSpec{
		ServiceAccountName:            o.ServiceAccount,
		TerminationGracePeriodSeconds: new(w.graceSeconds()),
		Containers:                    []corev1.Container{c},
	}
	labels, _ := parseNodeSelector(nodeSelector) // checked by validate
	pod.NodeSelector = map[string]string{corev1.LabelArchStable: podArch}
	maps.Copy(pod.NodeSelector, labels)
	for _, s := range o.Tolerations {
		pod.Tolerations = append(pod.Tolerations, parseToleration(s))
	}
	addVolume(&pod, "ray-tmp", rayTempDir, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	if o.VolumeClaim != "" {
		addVolume(&pod, "storage", o.mountPath(), corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: o.VolumeClaim},
		})
	}
	return pod
}

func addVolume(pod *corev1.PodSpec, name, mountPath string, source corev1.VolumeSource) {
	pod.Volumes = append(pod.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	c := &pod.Containers[0]
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: mountPath})
}

func cpuAndMemory(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu), corev1.ResourceMemory: resource.MustParse(memory)}
}
