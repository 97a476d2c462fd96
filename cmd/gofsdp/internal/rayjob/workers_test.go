package rayjob

import (
	"strings"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/deploy"
)

func TestWorkerReleaseOnOldOperator(t *testing.T) {
	u := newUser(t, "head")
	u.oldOperator = true
	u.expect(u.run(), 0, `(?s)the workers are gone, so their nodes can be removed.*fetching`)

	u.denied = "rayclusters"
	u.expect(u.run(), 0, `warning: the workers keep their nodes during the fetch: .*gofsdp deploy rbac`, `deleted RayJob`)

	u.denied, u.options.KeepCluster = "", true
	u.expect(u.run(), 0)
	if u.expect(u.fetch(), 0); !u.idleWorkers() {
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
