package deploy

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

const (
	// baseDisk is an allowance for the package, zipped and unpacked, and for logs.
	baseDisk = 1 << 30
	// The disks of the published example's nodes.
	exampleHeadDisk, exampleWorkerDisk = 80 << 30, 200 << 30
	// imageDisk estimates what the system and the image take of a node's disk. The scheduler ignores it.
	imageDisk = 20 << 30
)

// headBytes returns the space that the results take on the head's own disk.
func (o Options) headBytes(w Workload) int64 {
	switch {
	case isS3(w.StoragePath) && w.ExportBytes > hardware.ExampleHeadRoom && w.CheckpointBytes > 0: // a model, not replies
		return 0 // rank 0 uploads it
	case isS3(w.StoragePath):
		return w.ExportBytes // until it is uploaded
	case o.onVolume(w.StoragePath):
		return 0
	}
	return w.ResultBytes
}

func (o Options) headDisk(w Workload) resource.Quantity {
	return diskRequest(o.HeadDisk, o.headBytes(w)+w.packageBytes()+2*w.UploadBytes)
}

func (o Options) workerDisk(w Workload) resource.Quantity {
	return diskRequest(o.WorkerDisk, w.InputBytes+w.packageBytes())
}

// diskRequest returns a validated override, or the need in whole GiB.
func diskRequest(override string, need int64) resource.Quantity {
	if override != "" {
		return resource.MustParse(override)
	}
	const gib = 1 << 30
	return *resource.NewQuantity((need+baseDisk+gib-1)/gib*gib, resource.BinarySI)
}

// requestDisk reserves space for the emptyDir and the container's layer together. It sets
// no limit, because the kubelet evicts a pod that exceeds one.
func requestDisk(pod *corev1.PodSpec, size resource.Quantity) {
	if !size.IsZero() {
		pod.Containers[0].Resources.Requests[corev1.ResourceEphemeralStorage] = size
	}
}

func describeDisk(w Workload, o Options) string {
	describe := func(request resource.Quantity, need int64, what string) string {
		if need == 0 {
			return request.String()
		}
		return fmt.Sprintf("%s (%s of %s)", &request, text.Bytes(need), what)
	}
	line := fmt.Sprintf("Disk: the head requests %s, and each worker %s.",
		describe(o.headDisk(w), o.headBytes(w), "results"), describe(o.workerDisk(w), w.InputBytes, "downloads and caches"))
	if w.MemoryCacheBytes > 0 {
		line += fmt.Sprintf(" The %s from the Hub stay in each worker's RAM.", text.Bytes(w.MemoryCacheBytes))
	}
	return line
}

// headDiskFixes names the ways to write less on the head.
func headDiskFixes(w Workload) []string {
	if !isS3(w.StoragePath) && !w.Checkpoints && w.ExportBytes > hardware.ExampleHeadRoom {
		return []string{"put the results on S3 (run.storage_path) or --volume-claim", "export only an adapter (init --lora)"}
	}
	if isS3(w.StoragePath) || !w.Checkpoints { // such an export passes through the head on its way to S3
		return []string{"put the results on --volume-claim", "export only an adapter (init --lora)"}
	}
	return []string{"put the results on S3 (run.storage_path) or --volume-claim", "train an adapter (init --lora)", "set run.checkpoint.every: off"}
}

func diskWarnings(w Workload, o Options) (warnings []string) {
	if o.RayCluster != "" {
		return nil
	}
	var unknown []string
	for _, pod := range []struct {
		name, flag, override string
		request              resource.Quantity
		need, exampleDisk    int64
		fixes                []string
	}{
		{"the head", "--head-disk", o.HeadDisk, o.headDisk(w), o.headBytes(w) + 2*w.UploadBytes, exampleHeadDisk, headDiskFixes(w)},
		{"each worker", "--worker-disk", o.WorkerDisk, o.workerDisk(w), w.InputBytes, exampleWorkerDisk, []string{"put HF_HOME and data.cache_dir on --volume-claim"}},
	} {
		usable := pod.exampleDisk * 9 / 10 // the kubelet evicts pods beyond this
		allocatable := usable - 2<<30      // less the node's own reservation and file system
		switch {
		case pod.override != "":
			if !pod.request.IsZero() && pod.request.CmpInt64(pod.need) < 0 {
				warnings = append(warnings, fmt.Sprintf("%s is %s, but %s may write %s%s",
					pod.flag, pod.override, pod.name, text.Bytes(pod.need), text.Remedies(append([]string{"raise it"}, pod.fixes...)...)))
			}
		case w.ExportBytes == 0:
			unknown = append(unknown, pod.flag)
		case pod.request.CmpInt64(allocatable) > 0:
			warnings = append(warnings, fmt.Sprintf("%s requests %s of disk, and stays Pending on a node with the published example's %d GiB; %s",
				pod.name, &pod.request, pod.exampleDisk>>30, unlessLarger(pod.fixes)))
		case pod.need > usable-imageDisk:
			warnings = append(warnings, fmt.Sprintf("%s may write %s, but the system and the image leave about %d GiB on a node with the published example's %d GiB; %s",
				pod.name, text.Bytes(pod.need), (usable-imageDisk)>>30, pod.exampleDisk>>30, unlessLarger(pod.fixes)))
		}
	}
	if len(unknown) > 0 {
		warnings = append(warnings, "the disk requests leave out the model, because its config.json is not on this machine:\n  - let this machine read it (gofsdp plan downloads that of a config)\n  - or set "+strings.Join(unknown, " and "))
	}
	return warnings
}

// unlessLarger ends a warning that assumes the published example's disk.
func unlessLarger(fixes []string) string {
	if len(fixes) == 1 {
		return "unless yours is larger, " + fixes[0]
	}
	return "unless yours is larger" + text.Remedies(fixes...)
}
