package kube

import (
	"strings"
	"syscall"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// gpuCheck starts Ray only twice: the other jobs get pods without an image.
func (s *suite) gpuCheck(t *testing.T) {
	testtier.Full(t) // package rayjob tests this against a stand-in
	const name, command = "gofsdp-gpu-check", "gofsdp deploy gpu-check --device sim --parts loader,nccl"
	interrupted := s.start(t, command+" -o ~/interrupted --image "+missingImage)
	interrupted.await(t, `ErrImagePull`)
	interrupted.signal(t, syscall.SIGINT)
	expect(t, interrupted.wait(t, exit.Interrupted), `deleted RayJob`)
	expect(t, s.run(t, "tar -xzOf ~/interrupted/*.tar.gz"), `ErrImagePull`)
	s.awaitNoPods(t, name)

	// The test shortens the lease instead of waiting for it.
	killed := s.start(t, command+" --image "+missingImage)
	killed.await(t, `ErrImagePull`)
	killed.kill(t)
	s.run(t, `kubectl -n ray-train patch rayjob/`+name+` --type merge -p '{"spec":{"activeDeadlineSeconds":1}}'`)
	s.awaitNoPods(t, name)

	// A client that attaches renews the lease at once.
	const passing = command + " -o ~/check --hardware g6.12xlarge"
	first := s.start(t, passing)
	first.await(t, `the previous check`, `uploading`)
	first.kill(t)
	deadline := func() int32 {
		var job rayv1.RayJob
		check(t, s.api.call("GET", "/apis/ray.io/v1/namespaces/"+namespace+"/rayjobs/"+name, nil, &job))
		return *job.Spec.ActiveDeadlineSeconds
	}
	s.run(t, `kubectl -n ray-train patch rayjob/`+name+` --type merge -p '{"spec":{"activeDeadlineSeconds":599}}'`)
	second := s.start(t, passing)
	waitFor(t, "the lease to be renewed", func() bool { return deadline() >= 600 })
	expect(t, second.wait(t, 0), `attached`, `1 worker pod with 4 GPUs`, `loader: ok`, `nccl: ok`, `deleted RayJob`, `bug report: /root/check/gpu-check-\S+\.tar\.gz`)
	s.run(t, "cd ~/check; tar -xzf *.tar.gz --strip-components 1")
	expect(t, s.run(t, "cd ~/check; LC_ALL=C ls"), `^doctor.txt\n\S+.tar.gz\ngpu-check.json\ngpu-check.log\ngpu-check.md\noutput.log\nrayjob.json\n$`)
	expect(t, s.run(t, "cat ~/check/gpu-check.json"), `"simulated": true`, `gpu-workers`) // the host's name
	s.awaitNoPods(t, name)
	if jobs := s.run(t, "kubectl -n ray-train get rayjobs -o name"); strings.Contains(jobs, name) {
		t.Errorf("RayJobs left: %s", jobs)
	}

	t.Run("FaultyGPUThroughPortForward", func(t *testing.T) {
		faulty := s.start(t, command+` -o ~/faulty --context no-proxy --env 'GOFSDP_SIM={"defects":{"1":{"collective":"ncclAllGather"}}}'`)
		expect(t, faulty.wait(t, exit.Failure), `nccl-all: failed`, `deleted RayJob`, `see gpu-check.md in the archive`)
		expect(t, s.run(t, "tar -xzOf ~/faulty/*.tar.gz"), `"state": "failed"`)
		s.awaitNoPods(t, name)
	})
}
