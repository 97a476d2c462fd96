package rayjob

import (
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestWorkerReleaseOnOldOperator(t *testing.T) {
	testtier.Long(t)
	u := newUser(t, "head")
	u.oldOperator = true
	u.expect(u.run(), 0, `(?s)the workers are gone, so their nodes can be removed.*fetching`)

	u.denied = "rayclusters"
	u.expect(u.run(), 0, `warning: the workers keep their nodes during the fetch: .*gofsdp deploy rbac`, `deleted RayJob`)

	u.denied, u.options.KeepCluster = "", true
	u.expect(u.run(), 0)
	u.expect(u.fetch(), 0)
	if !u.idleWorkers() {
		t.Error("the workers of --keep-cluster were released")
	}
}

func TestSuspendedJobNamesResourcesForKueue(t *testing.T) {
	s := &session{job: rendered(t, deploy.Options{Image: "image:1"}, "model=/image/model")}
	s.job.Status.JobDeploymentStatus = rayv1.JobDeploymentStatusSuspended
	if got := s.pending(t.Context())[0]; !strings.Contains(got, "cpu, ephemeral-storage, memory, nvidia.com/gpu, vpc.amazonaws.com/efa is in") {
		t.Error(got)
	}
}

func TestUnschedulableWorkerNamesItsRequests(t *testing.T) {
	s := &session{job: rendered(t, deploy.Options{Image: "image:1"}, "model=/image/model", "scaling.hardware=p5.48xlarge", "scaling.num_workers=16", "train.batch=16")}
	const report = ": Unschedulable: 0/3 nodes are available: 2 Insufficient memory, 2 Insufficient vpc.amazonaws.com/efa"
	hint := s.workerSizeHint([]string{"pod a-x7k2p-gpu-workers-worker-9qz4d" + report})
	if len(hint) != 1 || !strings.Contains(hint[0], "requests memory: 1706Gi (--worker-memory), vpc.amazonaws.com/efa: 32 (--efa);") {
		t.Errorf("the hint is %q", hint)
	}
	if hint := s.workerSizeHint([]string{"pod a-x7k2p-head-9qz4d" + report, "pod a-x7k2p-gpu-workers-worker-9qz4d: starting"}); hint != nil {
		t.Errorf("only the head lacks a node, but the hint is %q", hint)
	}
}
