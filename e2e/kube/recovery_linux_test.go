package kube

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// A fault removes the pod that runs a gofsdp subcommand.
type fault struct {
	process string
	evict   bool // with its preStop hook and grace period, instead of SIGKILL
	reason  string
}

// recovery removes pods from under a RayJob that the operator submits from a URL, and whose cluster
// it deletes. A later client must fetch the weights of an undisturbed run from the claim.
func (s *suite) recovery(t *testing.T) {
	testtier.Full(t) // it starts two more clusters; e2e/ray replaces a pod too
	faults := []fault{
		{"agent", true, "evicted"},
		{"agent", false, "was lost|no heartbeat"},
		{"launch", true, "evicted"},
		{"launch", false, "launcher was lost"},
	}
	settings := fmt.Sprint(smallRun, " --set train.steps=", 300*len(faults))
	s.run(t, "gofsdp train run.yaml --set run.storage_path=/root --set run.name=undisturbed --set run.processes.deadline=5m"+settings)
	if s.kuberay != oldestKubeRay { // where only SidecarMode survives a lost head
		settings += " --sidecar"
	}
	flags := "--package " + s.serve(t, http.FileServer(http.Dir(s.laptop.Path("/root/www")))) + "/job.zip" + settings + recordFlags +
		` --volume-claim shared --queue gpus --service-account trainer --hf-token-secret hf-token --set "run.name=$AWKWARD"` +
		" --set run.checkpoint.every=25 --set run.failure.max_failures=2"
	s.apply(t, "recovery", flags)
	s.run(t, `kubectl -n ray-train patch rayjob/recovery --type merge -p '{"spec":{"ttlSecondsAfterFinished":0}}'`)
	const name = `"runs/$AWKWARD"`
	dir := record.At(filepath.Join(s.kubelet.dir, "claims", "shared", "runs", awkwardText))

	command := "gofsdp deploy run run.yaml --name recovery -o ~/runs " + flags
	client := s.start(t, command)
	for attempt, f := range faults {
		s.awaitCheckpoint(t, "recovery", dir, attempt)
		s.inject(t, f)
	}
	client.kill(t)
	expect(t, client.output(), `attached to RayJob`)
	expect(t, s.awaitEnd(t, "recovery", rayv1.JobStatusSucceeded).Message, `success`)
	s.checkRecord(t, "recovery", "/volumes/claims/shared/"+name)
	s.awaitNoPods(t, "recovery")
	expect(t, s.run(t, "gofsdp deploy status recovery"), `Complete`, `on the claim shared`, `the cluster is gone`)
	expect(t, s.start(t, command).wait(t, 0), `a head pod without workers`, `deleted RayJob`)
	s.awaitNoPods(t, "recovery")
	s.run(t, "cmp ~/undisturbed/model/model.safetensors ~/"+name+"/model/model.safetensors")

	run, err := dir.ReadRun()
	check(t, err)
	if len(run.Attempts) != len(faults)+1 {
		t.Fatalf("each fault should cost one attempt: %+v", run.Attempts)
	}
	log := s.run(t, "cat /volumes/claims/shared/"+name+"/logs/rank-0.log")
	for i, f := range faults {
		ended, _ := json.Marshal(run.Attempts[i])
		expect(t, string(ended), f.reason)
		step := run.Attempts[i+1].ResumedStep
		t.Logf("%+v: resumed from step %d", f, step)
		if step <= run.Attempts[i].ResumedStep {
			t.Errorf("the checkpoints of attempt %d were not used", i)
		}
		if f.evict { // no step is lost
			expect(t, log, fmt.Sprintf("stopped after step %d;", step))
		}
	}
}

// awaitCheckpoint returns as soon as an attempt has committed a checkpoint.
func (s *suite) awaitCheckpoint(t *testing.T, job string, dir *record.Dir, attempt int) {
	t.Helper()
	waitFor(t, fmt.Sprint("attempt ", attempt), func() bool {
		if status := s.status(t, job); status.EndTime != nil {
			t.Fatalf("the job ended: %s", status.Message)
		}
		run, err := dir.ReadRun()
		return err == nil && len(run.Attempts) > attempt
	})
	run, err := dir.ReadRun()
	check(t, err)
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(10 * time.Millisecond) {
		saved, _ := checkpoint.List(t.Context(), dir.Path())
		if len(saved) > 0 && filepath.Base(saved[0]) > checkpoint.Name(run.Attempts[attempt].ResumedStep) {
			return
		}
	}
	t.Fatalf("attempt %d saved no checkpoint", attempt)
}

// inject suspends a rank until the fault has taken effect, so that the run cannot finish first.
func (s *suite) inject(t *testing.T, f fault) {
	t.Helper()
	worker, rank := s.kubelet.find(t, "rank")
	check(t, worker.Signal(rank, syscall.SIGSTOP))
	defer worker.Signal(rank, syscall.SIGCONT) // fails if the pod was killed
	pod, _ := s.kubelet.find(t, f.process)
	t.Logf("%s: removing pod %s: %+v", time.Now().Format(time.TimeOnly), pod.Name, f)
	if !f.evict {
		pod.Kill()
	}
	eviction := map[string]any{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": map[string]string{"name": pod.Name}}
	check(t, s.api.call("POST", coreAPI+"/pods/"+pod.Name+"/eviction", eviction, nil))
	if f.evict {
		waitFor(t, "the preStop hook", func() bool {
			return slices.ContainsFunc(s.kubelet.processes(pod.Name), func(command string) bool { return strings.Contains(command, "kill -USR1") })
		})
	}
}
