package deploy

import (
	"fmt"
	"sort"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/record/provenance"
)

// noRayMonitor lets a worker use all of its memory limit, against which the run checks its plan.
// Ray's monitor would kill the job at 95%, and a pod with that margin would not fit small nodes.
var noRayMonitor = corev1.EnvVar{Name: provenance.RayMonitorVariable, Value: "0"}

// hardware returns the nodes that a pod runs on. selected is false if that is an assumption.
func (w Workload) hardware(nodeSelector map[string]string) (_ Hardware, selected bool) {
	name := nodeSelector[corev1.LabelInstanceTypeStable]
	if selected = name != ""; w.Hardware != (Hardware{}) && (!selected || name == w.Hardware.Name) {
		return w.Hardware, selected
	}
	i, known := hardware.LookupInstance(name)
	if selected && !known {
		return Hardware{Name: name}, true
	}
	p := i.Profile()
	return Hardware{Name: p.Name, GPUMemory: p.Memory, HostMemory: p.HostMemory}, selected
}

// memoryOn returns the bytes that the run needs on each GPU of such a node, and in its pod.
func (w Workload) memoryOn(h Hardware) (gpu, pod int64) {
	gpu, host := w.GPUMemory, w.HostMemory
	if w.Offload != nil && h.GPUMemory > 0 && gpu > h.GPUMemory {
		gpu, host = w.Offload(h.GPUMemory)
	}
	return gpu, int64(w.RanksPerNode)*host + provenance.RayMemory
}

// workerMemory returns a worker's memory: defaultGiB, or more if offloaded state needs it.
func workerMemory(w Workload, o Options, defaultGiB int64) string {
	if o.WorkerMemory != "" {
		return o.WorkerMemory
	}
	if w.GPU {
		selector, _ := parseNodeSelector(o.WorkerNodeSelector) // validated
		h, _ := w.hardware(selector)
		if gpuNeed, need := w.memoryOn(h); h.GPUMemory == 0 || gpuNeed <= h.GPUMemory {
			defaultGiB = max(defaultGiB, need>>30+1)
		}
	}
	return fmt.Sprintf("%dGi", defaultGiB)
}

// addMemoryCache puts a worker's Hub cache in RAM. The volume may take all that the ranks leave,
// because the size of the downloads is an estimate.
func addMemoryCache(pod *corev1.PodSpec, w Workload) {
	c := &pod.Containers[0]
	h, _ := w.hardware(pod.NodeSelector)
	_, need := w.memoryOn(h)
	room := max((c.Resources.Limits.Memory().Value()-need)>>20<<20, w.MemoryCacheBytes)
	c.Env = append(c.Env,
		corev1.EnvVar{Name: "HF_HUB_CACHE", Value: memoryCacheDir},
		corev1.EnvVar{Name: provenance.CacheMemoryVariable, Value: strconv.FormatInt(w.MemoryCacheBytes, 10)})
	addVolume(pod, "hub-cache", memoryCacheDir, corev1.VolumeSource{
		EmptyDir: &corev1.EmptyDirVolumeSource{
			Medium: corev1.StorageMediumMemory, SizeLimit: resource.NewQuantity(room, resource.BinarySI),
		},
	})
}

// getenv returns the literal value of a variable of the Ray container, or "".
func (g group) getenv(name string) string {
	value, _ := g.env(name)
	return value
}

func (o *object) checkMemory(g group, w Workload) {
	at := g.limitPath(corev1.ResourceMemory)
	limit := g.limit(corev1.ResourceMemory)
	if limit > 0 && limit < minRayMemory {
		return // checkRayFits reports it
	}
	if w.HostMemory == 0 && (limit == 0 || limit > provenance.RayMemory) {
		o.warn("memory", at, "memory was not checked, because the model's config.json is not on this machine", "run gofsdp plan on the config first", "check where the model is stored")
		return
	}
	h, selected := w.hardware(g.pod.NodeSelector)
	gpuNeed, need := w.memoryOn(h)
	podNeed := fmt.Sprintf("%s and Ray need at least %s", text.Count(w.RanksPerNode, "rank"), text.Bytes(need))
	if cache := provenance.CacheMemory(g.getenv); cache > 0 {
		need += cache
		podNeed += fmt.Sprintf(", and the downloads in RAM %s", text.Bytes(cache))
	}
	instance := h.Name
	if !selected {
		instance = "the assumed " + instance
	}
	const selectBy = " by the node label " + corev1.LabelInstanceTypeStable
	lacksGPUMemory := h.GPUMemory > 0 && gpuNeed > h.GPUMemory
	gpuProblem := fmt.Sprintf("each rank needs %s of GPU memory, but a GPU of %s has %s", text.Bytes(gpuNeed), instance, text.Bytes(h.GPUMemory))
	switch threshold := provenance.RayKillThreshold(g.getenv, limit); {
	case limit == 0:
	case need >= limit && lacksGPUMemory && !selected: // below, the GPU gets only a warning, which an error would hide
		o.fail("memory", at, fmt.Sprintf("%s has %s of memory, but %s; also, %s", g.name, text.Bytes(limit), podNeed, gpuProblem),
			w.memoryFixes(h, "use more ranks", "select larger GPUs"+selectBy)...)
		return
	case need >= limit:
		o.fail("memory", at, fmt.Sprintf("%s has %s of memory, but %s", g.name, text.Bytes(limit), podNeed),
			fmt.Sprintf("raise the worker memory to at least %dGi", g.leastMemoryGiB(need)))
	case need >= threshold: // envFrom may move the threshold
		o.report(errorIf(len(g.container.EnvFrom) == 0), "memory", at,
			fmt.Sprintf("Ray kills jobs at %s of the %s of %s, but %s", text.Bytes(threshold), text.Bytes(limit), g.name, podNeed),
			"set "+provenance.RayMonitorVariable+"=0", fmt.Sprintf("raise the worker memory to at least %dGi", g.leastMemoryGiB(need)))
	}
	switch {
	case lacksGPUMemory:
		o.report(errorIf(selected), "memory", g.limitPath(gpuResource), gpuProblem,
			w.memoryFixes(h, "use more ranks", "select larger GPUs"+selectBy)...)
	case w.GPU && h.HostMemory > 0 && need > h.HostMemory:
		o.report(errorIf(selected), "memory", at,
			fmt.Sprintf("%s of RAM with the offloaded state, but %s has %s", podNeed, instance, text.Bytes(h.HostMemory)),
			w.memoryFixes(h, "use more nodes", "select larger nodes"+selectBy)...)
	}
}

// leastMemoryGiB returns the smallest memory limit under which Ray lets the group's pods use need bytes.
func (g group) leastMemoryGiB(need int64) int64 {
	const maxGiB = 1 << 20
	return int64(sort.Search(maxGiB, func(gib int) bool { return provenance.RayKillThreshold(g.getenv, int64(gib)<<30) > need }))
}

// memoryFixes returns the fixes for a run that does not fit on such a node, given those that change the hardware.
func (w Workload) memoryFixes(h Hardware, hardwareFixes ...string) []string {
	fixes := append([]string{"run gofsdp plan --hardware for settings that fit"}, hardwareFixes...)
	if w.LongestSequence != nil {
		if longest := w.LongestSequence(h); longest > 0 {
			fixes = append(fixes, fmt.Sprintf("shorten the sequences: the longest data.sequence_length that fits is %d, which data.max_sequence_length must not exceed either", longest))
		}
	}
	return fixes
}
