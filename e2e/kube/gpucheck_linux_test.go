package kube

import (
	"strings"
	"syscall"
	"testing"

	"github.com/gofsdp/gofsdp/internal/exit"
)

// gpuCheck starts Ray only once: the clients that do not finish get pods without an image.
func (s *suite) gpuCheck(t *testing.T) {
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

	log := s.start(t, command+" -o ~/check --hardware g6.12xlarge").wait(t, 0)
	expect(t, log, `the previous check`, `1 worker pod with 4 GPUs`, `loader: ok`, `nccl: ok`, `deleted RayJob`, `bug report: /root/check/gpu-check-\S+\.tar\.gz`)
	s.run(t, "cd ~/check; tar -xzf *.tar.gz --strip-components 1")
	expect(t, s.run(t, "cd ~/check; LC_ALL=C ls"), `^doctor.txt\n\S+.tar.gz\ngpu-check.json\ngpu-check.log\ngpu-check.md\noutput.log\nrayjob.json\n$`)
	expect(t, s.run(t, "cat ~/check/gpu-check.json"), `"simulated": true`, `gpu-workers`) // the host's name
	s.awaitNoPods(t, name)
	if jobs := s.run(t, "kubectl -n ray-train get rayjobs -o name"); strings.Contains(jobs, name) {
		t.Errorf("RayJobs left: %s", jobs)
	}
}
