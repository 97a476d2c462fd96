package deploy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/redact"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// minShm leaves room for NCCL's buffers between the ranks of a node.
const minShm = 1 << 30

// checkCluster applies the rules for a cluster. w is nil if the run is unknown.
func (o *object) checkCluster(w *Workload) {
	groups := o.groups()
	gpuPods := 0
	for _, g := range groups {
		if g.gpus() > 0 {
			gpuPods += g.pods
		}
	}
	multiNode := gpuPods > 1 && (w == nil || w.GPU && w.Nodes > 1)
	o.checkImages(groups)
	o.checkGroupNames()
	o.checkReplicas()
	o.checkAuth(groups[0])
	for _, g := range groups {
		if g.container.Image == "" {
			o.fail("schema", g.field("image"), g.name+" has no container image", "set template.spec.containers[0].image")
			continue
		}
		o.checkPod(g.path+".template", g.template)
		o.checkResources(g.name, g.path+".template.spec", g.pod)
		o.checkRayFits(g)
		o.checkNumGPUs(g)
		o.checkCommand(g)
		o.checkVolumes(g)
		o.checkSecrets(g)
		if w != nil {
			o.checkEviction(g, *w)
		}
		if g.gpus() > 0 {
			o.checkShm(g)
			o.checkInstance(g, w)
			if multiNode {
				o.checkEFA(g, w)
			}
		}
	}
	if w != nil {
		o.checkWorkload(groups, *w)
		o.checkDisk(groups[0], *w)
	}
}

func (o *object) checkImages(groups []group) {
	declared, at := o.cluster.RayVersion, o.clusterPath+".rayVersion"
	if declared == "" {
		o.warn("ray-version", at, "rayVersion is not set", "set it to the Ray version in the image")
	}
	headImage := groups[0].container.Image
	for _, g := range groups {
		o.checkImageVariable(g)
		image := g.container.Image
		if arch := g.pod.NodeSelector[corev1.LabelArchStable]; arch != "" && arch != podArch && knownAWSImage.MatchString(image) {
			o.fail("arch", g.path+".template.spec.nodeSelector", fmt.Sprintf("%s selects %s nodes, but %s runs only on %s", g.name, arch, image, podArch),
				"select "+corev1.LabelArchStable+": "+podArch)
		}
		if image == "" || !g.head && image == headImage {
			continue
		}
		switch actual := rayVersionOf(image); {
		case actual != "" && declared != "" && actual != declared:
			o.fail("ray-version", at, fmt.Sprintf("rayVersion is %s, but %s has Ray %s", declared, image, actual),
				"set rayVersion to "+actual, "pin an image with Ray "+declared)
		case !g.head && headImage != "":
			o.warn("ray-version", g.field("image"), g.name+" and the head use different images, and Ray needs identical Ray and Python versions", "use one image for all pods")
		}
		if !isPinned(image) {
			fix := "use a full version tag or a digest"
			if knownAWSImage.MatchString(image) {
				fix += ", such as " + defaultImage
			}
			o.warn("image-tag", g.field("image"), fmt.Sprintf("%s has a floating tag, so pods and reruns can get different software", image), fix)
		}
	}
}

func (o *object) checkNumGPUs(g group) {
	value, set := g.params["num-gpus"]
	if !set {
		return // KubeRay derives it from the limit
	}
	if n, err := strconv.ParseInt(value, 10, 64); err != nil || n != g.gpus() {
		o.fail("num-gpus", g.path+".rayStartParams.num-gpus", fmt.Sprintf("num-gpus of %s is %q, but its GPU limit is %d", g.name, value, g.gpus()),
			fmt.Sprintf("set num-gpus to \"%d\"", g.gpus()), fmt.Sprintf("change the %s limit", gpuResource))
	}
}

func (o *object) checkCommand(g group) {
	const overwrite = "ray.io/overwrite-container-cmd"
	command := strings.Join(slices.Concat(g.container.Command, g.container.Args), " ")
	at, fix := g.field("command"), "remove command and args; KubeRay generates them from rayStartParams"
	if len(g.container.Command) == 0 {
		at = g.field("args")
	}
	switch {
	case command == "":
	case g.template.Annotations[overwrite] == "true" || o.meta.Annotations[overwrite] == "true":
		if !strings.Contains(command, "KUBERAY_GEN_RAY_START_CMD") {
			o.warn("command", at, g.name+" replaces KubeRay's command, so rayStartParams are ignored", "run $KUBERAY_GEN_RAY_START_CMD in the command")
		}
	case strings.Contains(command, "ray start"):
		o.fail("command", at, g.name+" runs ray start itself, so rayStartParams are ignored", fix)
	default:
		o.report(errorIf(len(g.container.Command) > 0), "command", at,
			g.name+" sets a container command; KubeRay runs it first, without its quoting, and starts Ray only if it exits with 0", fix)
	}
}

func (o *object) checkVolumes(g group) {
	for i, m := range g.container.VolumeMounts {
		if _, at := g.volume(m.Name); at == "" {
			o.fail("schema", index(g.field("volumeMounts"), i), fmt.Sprintf("%s mounts the undefined volume %q", g.name, m.Name), "add it to the pod's volumes")
		}
	}
	if _, at := g.volumeAt(rayTempDir); at == "" {
		o.warn("ray-tmp", g.field("volumeMounts"), g.name+" has no volume at /tmp/ray, so a container restart loses Ray's logs", "mount an emptyDir at /tmp/ray")
	}
}

func (o *object) checkSecrets(g group) {
	for at, c := range containersOf(g.path+".template.spec", g.pod) {
		for i, v := range c.Env {
			if redact.IsCredential(v.Name, v.Value) && !strings.HasPrefix(v.Value, "$(") {
				o.fail("secret", index(at+".env", i), v.Name+" holds a credential in plain text", secretFix)
			}
		}
	}
}

func (o *object) checkShm(g group) {
	const fix = "mount an emptyDir with medium: Memory and sizeLimit: 16Gi at /dev/shm"
	switch v, at := g.volumeAt(shmDir); {
	case at == "" && g.params["plasma-directory"] != "":
		o.fail("shm", g.field("volumeMounts"), g.name+" sets plasma-directory, so KubeRay may leave /dev/shm at 64 MiB, too small for NCCL", fix)
	case at == "":
		o.warn("shm", g.field("volumeMounts"), g.name+" has no /dev/shm volume; NCCL depends on the one that KubeRay adds, which can grow to the pod's whole memory", fix)
	case v.HostPath != nil:
	case v.EmptyDir == nil || v.EmptyDir.Medium != corev1.StorageMediumMemory:
		o.fail("shm", at, "/dev/shm of "+g.name+" is on disk, and NCCL uses it between the GPUs of a node", fix)
	case v.EmptyDir.SizeLimit != nil && v.EmptyDir.SizeLimit.Value() < minShm && !isTiny(*v.EmptyDir.SizeLimit, minVolume):
		o.fail("shm", at+".emptyDir.sizeLimit", fmt.Sprintf("/dev/shm of %s has %s, too small for NCCL's buffers", g.name, v.EmptyDir.SizeLimit), fix)
	}
}

// checkEFA checks a GPU group of a cluster that trains across nodes.
func (o *object) checkEFA(g group, w *Workload) {
	required := w != nil && w.RequireEFA
	provider, providerAt := g.env("FI_PROVIDER")
	instance, known := g.instance(w)
	share := instance.Share(int(g.gpus())).EFA
	if g.limit(efaResource) == 0 && len(g.container.Resources.Claims) == 0 {
		reason := g.name + " has no EFA adapter, so NCCL falls back to TCP between nodes"
		if required {
			reason = g.name + " has no EFA adapter, but scaling.nccl.require is efa"
		}
		fixes := []string{fmt.Sprintf("add %s: %d to its limits and requests", efaResource, share)}
		if share == 0 {
			fixes = []string{"use one node with more GPUs", "use an instance type with EFA, which " + instance.Name + " lacks"}
		}
		o.report(errorIf(required || provider == "efa"), "efa-resource", g.limitPath(efaResource), reason, fixes...)
		return
	}
	if n := int(g.limit(efaResource)); known && n > 0 && n < instance.EFA {
		fix := fmt.Sprintf("request %d", instance.EFA)
		if share < instance.EFA {
			fix = fmt.Sprintf("give each pod all %d GPUs and all adapters", instance.GPUs)
		}
		o.warn("efa-resource", g.limitPath(efaResource), fmt.Sprintf("%s has %d of the %d EFA adapters of %s, so its network is slower than gofsdp plan assumes", g.name, n, instance.EFA, instance.Name), fix)
	}
	if providerAt == "" && len(g.container.EnvFrom) == 0 {
		o.warn("efa-env", g.field("env"), g.name+" does not set FI_PROVIDER, so the image decides whether libfabric uses EFA", "set FI_PROVIDER=efa")
	}
	for _, v := range g.container.Env {
		value, at := g.env(v.Name)
		// A run that accepts any network may be measuring TCP on purpose.
		o.checkEFAVariable(at, v.Name, value, required || w == nil)
	}
}

func (o *object) checkEFAVariable(at, name, value string, required bool) {
	switch lower := strings.ToLower(value); {
	case name == "NCCL_SOCKET_IFNAME" && strings.TrimPrefix(value, "=") == "lo":
		o.fail("efa-env", at, "NCCL_SOCKET_IFNAME selects loopback, which other nodes cannot reach", "set it to eth0")
	case name == "FI_PROVIDER" && value != "" && !selectsEFA(lower),
		name == "NCCL_NET" && (lower == "socket" || lower == "ib"),
		name == "NCCL_NET_PLUGIN" && lower == "none":
		o.report(errorIf(required), "efa-env", at, fmt.Sprintf("%s=%s keeps NCCL from using EFA", name, value), "set FI_PROVIDER=efa and NCCL_NET_PLUGIN=ofi, and leave NCCL_NET unset")
	}
}

// selectsEFA evaluates libfabric's provider filter: a list, negated by a leading ^.
func selectsEFA(filter string) bool {
	list, negated := strings.CutPrefix(filter, "^")
	return slices.Contains(strings.Split(list, ","), "efa") != negated
}

// checkWorkload checks that enough pods can each hold one node of the run.
func (o *object) checkWorkload(groups []group, w Workload) {
	pods, gpus := 0, 0
	for _, g := range groups {
		gpus += g.pods * int(g.gpus())
		if cpus, known := g.cpus(); w.GPU && g.gpus() < int64(w.RanksPerNode) || known && cpus < int64(w.reservedCPUs()) {
			continue
		}
		pods += g.pods
		if w.GPU || !g.head || len(groups) == 1 {
			o.checkMemory(g, w)
		}
	}
	at, need := groups[len(groups)-1].path+".replicas", text.Count(w.Nodes, "pod")
	fix := "make replicas equal to scaling.nodes, and the GPU limit equal to scaling.num_workers / scaling.nodes"
	if w.GPU {
		need += " with " + text.Count(w.RanksPerNode, "GPU")
	} else {
		need += " with " + text.Count(w.reservedCPUs(), "CPU")
		fix = "make replicas equal to scaling.nodes, and raise the worker CPUs or lower scaling.threads"
	}
	switch ranks := w.Nodes * w.RanksPerNode; {
	case pods < w.Nodes:
		o.fail("ranks", at, fmt.Sprintf("the run needs %s for %s, but the cluster has %d", need, text.Count(ranks, "rank"), pods), fix)
	case w.GPU && gpus > ranks && !valueOr(o.cluster.EnableInTreeAutoscaling, false):
		o.warn("ranks", at, fmt.Sprintf("the run uses only %d of the cluster's %d GPUs", ranks, gpus), fix)
	}
}
