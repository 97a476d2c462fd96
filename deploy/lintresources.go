package deploy

import (
	"fmt"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/internal/base/text"
)

const (
	// minObjectStore is the smallest object store with which Ray starts. By default the
	// store gets 30% of the pod's memory, which gives minRayMemory.
	minObjectStore = 75 << 20
	minRayMemory   = minObjectStore * 10 / 3
	// minHeadMemory is a low bound for a pod that also runs the GCS and the dashboard.
	minHeadMemory = 512e6
	// minRayMilliCPU is the CPU limit below which the suffix m is taken for a mistake.
	minRayMilliCPU = 50
	// minSize is the least memory or disk with which any container starts.
	minSize = 4 << 20
	// minVolume is below any size that a volume is meant to have.
	minVolume = 4 << 10

	sizeFix = "write a size such as 8Gi; m means thousandths of a byte, and no suffix means bytes"
)

// checkResources finds quantities with which a pod is rejected or cannot start. KubeRay
// admits such a cluster and then waits forever.
func (o *object) checkResources(name, at string, pod corev1.PodSpec) {
	for at, c := range containersOf(at, pod) {
		at += ".resources"
		for resourceName, request := range c.Resources.Requests {
			at := at + ".requests." + string(resourceName)
			limit, limited := c.Resources.Limits[resourceName]
			switch {
			case isExtended(resourceName) && !request.Equal(limit) || limited && request.Cmp(limit) > 0:
				o.fail("resources", at, fmt.Sprintf("%s requests %s of %s with a limit of %s, so Kubernetes rejects its pods", name, &request, resourceName, &limit), "make the request and the limit equal")
			case !request.Equal(limit):
				o.checkQuantity(name, at, resourceName, request, false)
			}
		}
		for resourceName, limit := range c.Resources.Limits {
			o.checkQuantity(name, at+".limits."+string(resourceName), resourceName, limit, true)
		}
	}
	for i, v := range pod.Volumes {
		if v.EmptyDir != nil && v.EmptyDir.SizeLimit != nil && isTiny(*v.EmptyDir.SizeLimit, minVolume) {
			o.fail("resources", index(at+".volumes", i)+".emptyDir.sizeLimit", fmt.Sprintf("the volume %s of %s holds only %s", v.Name, name, byteSize(*v.EmptyDir.SizeLimit)), sizeFix)
		}
	}
}

func (o *object) checkQuantity(pod, at string, name corev1.ResourceName, q resource.Quantity, limit bool) {
	isSize := name == corev1.ResourceMemory || name == corev1.ResourceEphemeralStorage
	switch known := isSize || name == corev1.ResourceCPU || strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix); {
	case !known && !isExtended(name) || len(labelKey.check(string(name))) > 0:
		o.fail("resources", at, fmt.Sprintf("Kubernetes has no resource %q", name), "use cpu, memory, ephemeral-storage, or a name with a domain such as "+string(gpuResource))
	case q.Sign() < 0:
		o.fail("resources", at, fmt.Sprintf("%s has a negative quantity of %s", pod, name), "use 0 or more")
	case isExtended(name) && q.MilliValue()%1000 != 0:
		o.fail("resources", at, fmt.Sprintf("%s has %s of %s, so Kubernetes rejects its pods", pod, &q, name), "use a whole number")
	case isSize && isTiny(q, minSize):
		// A pod starts with a tiny request, but is the first to be evicted.
		o.report(errorIf(limit), "resources", at, fmt.Sprintf("%s has only %s of %s", pod, byteSize(q), name), sizeFix)
	}
}

func isExtended(name corev1.ResourceName) bool { return strings.Contains(string(name), "/") }

// isTiny reports whether a quantity is below a bound. Zero means that there is no limit.
func isTiny(q resource.Quantity, bound int64) bool { return q.Sign() > 0 && q.CmpInt64(bound) < 0 }

func byteSize(q resource.Quantity) string {
	if q.CmpInt64(1000) < 0 {
		return fmt.Sprintf("%g bytes", float64(q.MilliValue())/1000)
	}
	return text.Bytes(q.Value())
}

// checkRayFits checks that Ray can start within the limits of its container.
func (o *object) checkRayFits(g group) {
	limits, need := g.container.Resources.Limits, int64(minRayMemory)
	if g.head {
		need = minHeadMemory
	}
	if memory := *limits.Memory(); isTiny(memory, need) && !isTiny(memory, minSize) { // checkQuantity reports the rest
		o.fail("resources", g.limitPath(corev1.ResourceMemory), fmt.Sprintf("%s has %s of memory, too little for Ray to start", g.name, byteSize(memory)), "allow at least 2Gi")
	}
	if cpu := limits.Cpu(); cpu.Sign() > 0 && cpu.MilliValue() < minRayMilliCPU {
		o.fail("resources", g.limitPath(corev1.ResourceCPU), fmt.Sprintf("%s has %s of CPU, too little for Ray", g.name, cpu), "allow at least 1; m means thousandths of a CPU")
	}
	for _, name := range []string{"num-cpus", "memory", "object-store-memory"} {
		value, set := g.params[name]
		n, err := strconv.ParseUint(value, 10, 63)
		switch at := g.path + ".rayStartParams." + name; {
		case !set || strings.Contains(value, "$"): // the pod's shell expands it
		case err != nil:
			o.fail("resources", at, fmt.Sprintf("ray start rejects %s %q of %s", name, value, g.name), "write a whole number without a unit, or remove it")
		case name == "object-store-memory" && n > 0 && n < minObjectStore:
			o.fail("resources", at, fmt.Sprintf("%s has an object store of %s, and Ray needs %s", g.name, text.Bytes(int64(n)), text.Bytes(minObjectStore)), "give the size in bytes, or remove it")
		}
	}
}

// checkDisk finds limits at which the kubelet would evict the head while it saves. The
// run's own check sees only the node's free space.
func (o *object) checkDisk(head group, w Workload) {
	volume, volumeAt := head.volumeAt(w.StoragePath)
	if isS3(w.StoragePath) || volumeAt != "" && volume.EmptyDir == nil {
		return
	}
	limits := map[string]*resource.Quantity{
		head.limitPath(corev1.ResourceEphemeralStorage): head.container.Resources.Limits.StorageEphemeral(),
	}
	if volume.EmptyDir != nil {
		limits[volumeAt+".emptyDir.sizeLimit"] = volume.EmptyDir.SizeLimit
	}
	for at, limit := range limits {
		if limit != nil && isTiny(*limit, w.ResultBytes) && !isTiny(*limit, minSize) {
			o.report(errorIf(isTiny(*limit, w.ExportBytes)), "disk", at,
				fmt.Sprintf("the head is evicted when it has written %s, and the results need up to %s", byteSize(*limit), text.Bytes(w.ResultBytes)),
				"raise or remove the limit", "write the results to s3:// or a volume claim")
		}
	}
}
