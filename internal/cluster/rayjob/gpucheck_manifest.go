package rayjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
	"github.com/gofsdp/gofsdp/internal/preflight/bundle"
	"github.com/gofsdp/gofsdp/internal/preflight/workload"
	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	// gpuCheckCreator is the creatorAnnotation of a GPU check.
	gpuCheckCreator = "deploy gpu-check"
	// gpuCheckDisk has room for the models that the check exports.
	gpuCheckDisk = "10Gi"
)

// errGPUCheck is in the error of a command that expects a training job.
var errGPUCheck = errors.New("is a GPU check")

func (j *job) isGPUCheck() bool { return j.Annotations[creatorAnnotation] == gpuCheckCreator }

// prepare validates the request, and sets the checker's GPU count, upload and manifest.
func (c *gpuChecker) prepare(ctx context.Context) error {
	r := &c.request
	if _, known := hardware.LookupInstance(r.Hardware); r.Hardware != "" && !known {
		names := slices.DeleteFunc(hardware.Names(), func(name string) bool { return name == hardware.CPU })
		return fmt.Errorf("--hardware: %q is not a built-in instance type (%s); for others, pass --worker-node-selector and --gpus", r.Hardware, strings.Join(names, ", "))
	}
	instance, _ := workload.Instance(config.Scaling{Hardware: r.Hardware}, r.Render)
	if c.gpus = *cmp.Or(r.GPUs, &instance.GPUs); c.gpus < 1 {
		return fmt.Errorf("--gpus: must be 1 or more, got %d", c.gpus)
	}
	if err := r.check(); err != nil {
		return err
	}
	m, err := renderGPUCheck(*r, c.gpus)
	if err != nil {
		return err
	}
	if c.upload, err = bundle.New(bundle.Options{Binary: r.Binary, Target: m.job.binaryTarget(new(config.Config))}); err != nil {
		return err
	}
	binary, err := c.upload.Digest(ctx)
	if err != nil {
		return err
	}
	digest := record.Hash(fmt.Appendln(nil, m.job.Annotations[digestAnnotation], binary, r.Render.Queue, r.args()))
	m.rayJob.SetAnnotations(map[string]string{creatorAnnotation: gpuCheckCreator, digestAnnotation: digest})
	m.warnings, c.manifest = append(m.warnings, c.upload.Warnings...), m
	return nil
}

// renderGPUCheck returns a RayJob with the pods of a training job on one worker.
//
// Its own Ray job only sleeps, and the client submits the check beside it: KubeRay ignores
// activeDeadlineSeconds while a RayJob waits for an upload, and the deadline is what frees
// the GPUs without a client on every operator version.
func renderGPUCheck(r GPUCheckRequest, gpus int) (*manifest, error) {
	o := r.Render
	o.Attended = true
	o.Queue = ""
	o.HeadDisk = "1Gi"
	o.WorkerDisk = cmp.Or(o.WorkerDisk, gpuCheckDisk)
	rendered, err := deploy.Render(deploy.Workload{
		Config: "{}", Nodes: 1, RanksPerNode: gpus, GPU: true, StoragePath: o.StoragePath("."),
		HostMemory: 1 << 30, Hardware: deploy.Hardware{Name: r.Hardware},
	}, o)
	if err != nil {
		return nil, err
	}
	m, err := parseManifest(rendered)
	if err != nil {
		return nil, err
	}
	cluster := m.rayJob.Object["spec"].(map[string]any)["rayClusterSpec"]
	m.rayJob.Object["spec"] = map[string]any{
		"submissionMode": rayv1.HTTPMode, "entrypoint": "sleep infinity", "rayClusterSpec": cluster,
		"activeDeadlineSeconds": int64(gpuCheckLease.Seconds()), "shutdownAfterJobFinishes": true,
	}
	if r.Render.Queue != "" {
		m.rayJob.SetLabels(map[string]string{"kueue.x-k8s.io/queue-name": r.Render.Queue})
	}
	return m, nil
}
