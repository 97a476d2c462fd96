package deploy

import (
	"iter"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// An object is a RayJob or RayCluster being linted.
type object struct {
	node  *yaml.Node
	lines map[string]int // by field path, such as spec.workerGroupSpecs[0].replicas

	kind        string
	meta        metav1.ObjectMeta
	job         *rayv1.RayJobSpec // nil for a RayCluster
	runtimeEnv  runtimeEnv
	cluster     *rayv1.RayClusterSpec // nil for a job on an existing cluster
	clusterPath string

	findings []Finding
}

// findObjects decodes the RayJobs and RayClusters in a document, which may be a List.
func findObjects(n *yaml.Node) []*object {
	o := &object{node: n, kind: lookup(n, "kind").Value, lines: map[string]int{"": n.Line}}
	switch o.kind {
	case "RayJob":
		var job rayv1.RayJob
		o.decode("", n, reflect.ValueOf(&job).Elem())
		o.meta = job.ObjectMeta
		o.job = &job.Spec
		o.cluster = job.Spec.RayClusterSpec
		o.clusterPath = "spec.rayClusterSpec"
		if yaml.Unmarshal([]byte(job.Spec.RuntimeEnvYAML), &o.runtimeEnv) != nil {
			o.fail("schema", "spec.runtimeEnvYAML", "runtimeEnvYAML is not a valid runtime environment", "write a YAML mapping with working_dir as a string and env_vars as a mapping of strings")
		}
		return []*object{o}
	case "RayCluster":
		var cluster rayv1.RayCluster
		o.decode("", n, reflect.ValueOf(&cluster).Elem())
		o.meta = cluster.ObjectMeta
		o.cluster = &cluster.Spec
		o.clusterPath = "spec"
		return []*object{o}
	}
	var objects []*object
	if strings.HasSuffix(o.kind, "List") {
		for _, item := range lookup(n, "items").Content {
			objects = append(objects, findObjects(item)...)
		}
	}
	return objects
}

func (o *object) String() string { return o.kind + "/" + o.meta.Name }

func (o *object) fail(rule, path, reason string, fixes ...string) {
	o.report(SeverityError, rule, path, reason, fixes...)
}

func (o *object) warn(rule, path, reason string, fixes ...string) {
	o.report(SeverityWarning, rule, path, reason, fixes...)
}

// report adds a finding at a field, or at its closest ancestor if the field is absent.
// There must be at least one fix; several are alternatives.
func (o *object) report(severity Severity, rule, path, reason string, fixes ...string) {
	for path != "" && o.lines[path] == 0 {
		path = path[:max(0, strings.LastIndexAny(path, ".["))]
	}
	f := Finding{Line: o.lines[path], Severity: severity, Rule: rule, Reason: reason}
	f.setFixes(fixes)
	o.findings = append(o.findings, f)
}

// A group is the head or one worker group of a cluster.
type group struct {
	name      string // for messages
	path      string
	head      bool
	pods      int // the most that the group can have
	params    map[string]string
	template  corev1.PodTemplateSpec
	pod       corev1.PodSpec
	container corev1.Container // Ray's, which is the first; zero if there is none
}

// groups returns the head, followed by the worker groups.
func (o *object) groups() []group {
	head := newGroup("the head", o.clusterPath+".headGroupSpec", o.cluster.HeadGroupSpec.RayStartParams, o.cluster.HeadGroupSpec.Template)
	head.head, head.pods = true, 1
	groups := []group{head}
	for i, spec := range o.cluster.WorkerGroupSpecs {
		g := newGroup("worker group "+spec.GroupName, index(o.clusterPath+".workerGroupSpecs", i), spec.RayStartParams, spec.Template)
		const unbounded = 1 << 16
		replicas := valueOr(spec.MaxReplicas, unbounded)
		if !valueOr(o.cluster.EnableInTreeAutoscaling, false) {
			replicas = min(replicas, max(valueOr(spec.Replicas, 0), valueOr(spec.MinReplicas, 0)))
		}
		if valueOr(spec.Suspend, false) {
			replicas = 0
		}
		g.pods = int(max(replicas, 0)) * int(max(spec.NumOfHosts, 1))
		groups = append(groups, g)
	}
	return groups
}

func newGroup(name, path string, params map[string]string, t corev1.PodTemplateSpec) group {
	g := group{name: name, path: path, params: params, template: t, pod: t.Spec}
	if len(t.Spec.Containers) > 0 {
		g.container = t.Spec.Containers[0]
	}
	return g
}

func valueOr[T any](p *T, fallback T) T {
	if p == nil {
		return fallback
	}
	return *p
}

// field returns the path of a field of the Ray container.
func (g group) field(name string) string { return g.path + ".template.spec.containers[0]." + name }

func (g group) limitPath(name corev1.ResourceName) string {
	return g.field("resources.limits." + string(name))
}

func (g group) limit(name corev1.ResourceName) int64 {
	q := g.container.Resources.Limits[name]
	return q.Value()
}

// gpus returns the container's GPU limit, under the resource names that KubeRay counts.
func (g group) gpus() int64 {
	var n int64
	for name := range g.container.Resources.Limits {
		if strings.HasSuffix(string(name), "gpu") || strings.HasPrefix(string(name), "nvidia.com/mig-") {
			n += g.limit(name)
		}
	}
	return n
}

// cpus returns the number of CPUs that Ray sees, unless that depends on the node.
func (g group) cpus() (n int64, known bool) {
	if value, set := g.params["num-cpus"]; set {
		n, err := strconv.ParseInt(value, 10, 64)
		return n, err == nil
	}
	if n = g.limit(corev1.ResourceCPU); n == 0 {
		n = g.container.Resources.Requests.Cpu().Value()
	}
	return n, n > 0
}

// containersOf yields all containers of the pod spec at a path, with their paths.
func containersOf(at string, pod corev1.PodSpec) iter.Seq2[string, corev1.Container] {
	return func(yield func(string, corev1.Container) bool) {
		for i, c := range slices.Concat(pod.InitContainers, pod.Containers) {
			path := index(at+".initContainers", i)
			if n := len(pod.InitContainers); i >= n {
				path = index(at+".containers", i-n)
			}
			if !yield(path, c) {
				return
			}
		}
	}
}

// env returns the literal value of a container variable and its path, or "" for both.
func (g group) env(name string) (value, at string) {
	for i, v := range slices.Backward(g.container.Env) {
		if v.Name == name {
			return v.Value, index(g.field("env"), i)
		}
	}
	return "", ""
}

// volume returns a volume by name and its path, which is "" if there is no such volume.
func (g group) volume(name string) (v corev1.VolumeSource, at string) {
	for i, v := range g.pod.Volumes {
		if v.Name == name {
			return v.VolumeSource, index(g.path+".template.spec.volumes", i)
		}
	}
	return v, ""
}

// volumeAt is like volume, for the innermost mount that contains a file.
func (g group) volumeAt(file string) (v corev1.VolumeSource, at string) {
	longest := 0
	for _, m := range g.container.VolumeMounts {
		if n := len(path.Clean(m.MountPath)); n > longest && within(file, m.MountPath) {
			longest = n
			v, at = g.volume(m.Name)
		}
	}
	return v, at
}

// durable reports whether a path, as the group's pods see it, outlives them.
func (g group) durable(path string) bool {
	v, _ := g.volumeAt(path)
	return isS3(path) || v.PersistentVolumeClaim != nil || v.NFS != nil || v.CSI != nil
}
