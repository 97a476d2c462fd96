package rayjob

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/cluster/kube"
	"github.com/gofsdp/gofsdp/internal/planner/hardware"
)

const (
	// scaleUpDelay is how long an autoscaler may take to react to a head that fits no node.
	// Cluster Autoscaler and Karpenter normally need about ten seconds.
	scaleUpDelay = time.Minute
	// headNodeTimeout is how long workers may hold their nodes while one is expected for the
	// head. It is Cluster Autoscaler's default limit for provisioning a node.
	headNodeTimeout = 15 * time.Minute
	// maxTimeWithoutCheckpoints bounds the work that deploy run risks by dropping checkpoints.
	maxTimeWithoutCheckpoints = time.Hour
)

// headDiskError means that no node has the disk for the head, and that none is coming.
type headDiskError struct {
	request *resource.Quantity
	report  string // the scheduler's and the autoscaler's
}

func (e *headDiskError) Error() string {
	return fmt.Sprintf("no node has the %v of disk that the head pod requests, and none was added (%s)", e.request, e.report)
}

func diskRequest(pod corev1.PodSpec) *resource.Quantity {
	if len(pod.Containers) == 0 {
		return new(resource.Quantity)
	}
	return pod.Containers[0].Resources.Requests.StorageEphemeral()
}

// diskWait has the start times of a head's two timeouts. Both are zero unless it lacks disk.
type diskWait struct {
	noNodeExpected time.Time // for scaleUpDelay
	workersHeld    time.Time // for headNodeTimeout
}

// checkHeadDisk is called at each poll of a starting cluster, and returns a headDiskError once
// waiting is pointless or too costly. The Role cannot read nodes, so it goes by the head pod's
// status and events. A failed request decides nothing.
func (f *follower) checkHeadDisk(ctx context.Context) error {
	j := f.job
	if !j.ownsCluster() || j.started() || j.Status.JobDeploymentStatus != rayv1.JobDeploymentStatusInitializing {
		f.diskWait = diskWait{}
		return nil
	}
	var heads corev1.PodList
	if f.kube.List(ctx, kube.Pods, "labelSelector", nodeTypeLabel+"=head", &heads) != nil {
		return nil
	}
	i := slices.IndexFunc(heads.Items, func(pod corev1.Pod) bool { return pod.Labels[clusterLabel] == j.Status.RayClusterName })
	var head corev1.Pod
	if i >= 0 {
		head = heads.Items[i]
	}
	scheduling, err := f.kube.Scheduling(ctx, head)
	if kube.StatusCode(err) == http.StatusForbidden { // a scale-up would be invisible
		scheduling.NodeExpected = true
	} else if err != nil {
		return nil
	}
	wait, now := &f.diskWait, time.Now()
	if !scheduling.LacksDisk {
		*wait = diskWait{}
		return nil
	} else if *wait == (diskWait{}) {
		*wait = diskWait{now, now}
	}
	// Another job's head frees its disk when that job ends.
	occupied := slices.ContainsFunc(heads.Items, func(pod corev1.Pod) bool {
		return pod.Spec.NodeName != "" && !diskRequest(pod.Spec).IsZero()
	})
	if scheduling.NodeExpected || occupied {
		wait.noNodeExpected = now
		if holding, err := f.kube.AnyScheduled(ctx, j.pods("worker")); err == nil && !holding {
			wait.workersHeld = now
		}
	}
	if now.Sub(wait.noNodeExpected) < scaleUpDelay && now.Sub(wait.workersHeld) < headNodeTimeout {
		return nil
	}
	return cmp.Or(f.mismatch, exit.User(&headDiskError{diskRequest(head.Spec), scheduling.Report}))
}

// replaceUnfitJob deletes a RayJob whose head fits no node. If the run can do without
// checkpoints, it starts again without them; only the scheduler can tell whether that fits.
func (s *session) replaceUnfitJob(ctx context.Context, r Request, m *manifest, unfit *headDiskError, warn io.Writer) error {
	if err := s.remove(ctx); err != nil {
		return s.leave(ctx, fmt.Errorf("%w; %w", unfit, err))
	}
	s.printf("deleted %v and its workers, because its head fits no node", s.job)
	if obstacle := s.dropCheckpoints(ctx, r, m, unfit.request); obstacle != "" {
		s.printf("the nodes cost money until you or an autoscaler remove them")
		return cmp.Or(ctx.Err(), exit.User(fmt.Errorf("%w; %s. Do one of these:\n  %s",
			unfit, obstacle, strings.Join(s.job.headDiskFixes(), "\n  "))))
	}
	fmt.Fprintf(warn, "warning: %v. The run is predicted to take under an hour, so it trains without checkpoints, and a lost pod restarts it from step 0; to keep them, set run.storage_path to s3://BUCKET/runs\n", unfit)
	r.noCheckpoints, r.Retry = true, false
	return run(ctx, r, s.out, io.Discard) // its warnings would be repeats
}

// dropCheckpoints turns r's checkpoints off, or returns why that is no solution.
func (s *session) dropCheckpoints(ctx context.Context, r Request, m *manifest, rejected *resource.Quantity) (obstacle string) {
	switch {
	case s.job.config().Run.Checkpoint.Every == "off":
		return "that is already without checkpoints (run.checkpoint.every: off)"
	case s.job.location().durable():
		return "that request includes no checkpoints"
	case m.rayJob == nil:
		return "the request comes from an applied manifest"
	case r.Render.HeadDisk != "":
		return "--head-disk sets that request"
	case r.checkpointRequest() != "":
		return r.checkpointRequest() + " asks for checkpoints"
	}
	r.turnCheckpointsOff()
	smaller, err := renderSized(r, m.onS3)
	if err != nil || !smaller.job.ownsCluster() ||
		diskRequest(smaller.job.Spec.RayClusterSpec.HeadGroupSpec.Template.Spec).Cmp(*rejected) >= 0 {
		return "it would request no less without checkpoints"
	}
	switch estimate, err := r.estimate(ctx, m.onS3); {
	case err != nil || !estimate.Complete:
		return "the run may need its checkpoints, since its length cannot be predicted on this machine"
	case estimate.Seconds >= maxTimeWithoutCheckpoints.Seconds():
		return fmt.Sprintf("the run is predicted to take %.0f minutes, too long to drop its checkpoints unasked", estimate.Seconds/60)
	}
	return ""
}

// headDiskFixes lists the changes that would make the head fit.
func (j *job) headDiskFixes() (fixes []string) {
	cfg, l := j.config(), j.location()
	hasCheckpoints := !l.durable() && cfg.Run.Checkpoint.Every != "off"
	if hasCheckpoints {
		fixes = append(fixes,
			"put the checkpoints on S3: --set run.storage_path=s3://BUCKET/runs --service-account NAME",
			"train without checkpoints: set run.checkpoint.every: off")
	} else if l.claim == "" {
		fixes = append(fixes, "put the results on --volume-claim; with S3, a model of up to "+text.Bytes(hardware.ExampleHeadRoom)+" still passes through the head")
	}
	if lora := cfg.Train.LoRA; l.claim == "" && lora.Rank == 0 {
		fixes = append(fixes, "train an adapter: gofsdp init --lora")
	} else if l.claim == "" && lora.Merge {
		fixes = append(fixes, "export only the adapter of --lora: set train.lora.merge: false")
	}
	return append(fixes, "give the head a node with more free disk; --head-node-selector chooses it")
}
