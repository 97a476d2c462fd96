package e2e

import (
	"errors"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const (
	endless   = "--set=train.steps=1000000"
	firstStep = `step +1/`
)

// startTraining returns once a run that does not end by itself has done a step.
func (s *suite) startTraining(t *testing.T, flags ...string) *process {
	run := s.submit(t, "random.yaml", append(flags, endless, "--ranks=4", "--set=run.processes.heartbeat_timeout=15s")...)
	run.await(t, firstStep)
	return run
}

func (s *suite) stopFromRay(t *testing.T) {
	testtier.Full(t) // jobCommands stops a job through the same API
	run := s.startTraining(t)
	start(t, s.client.Command("ray", "job", "stop", "--no-wait", jobID(t))).expect(t, 0)
	run.expect(t, 143, `Ray job \w+ was stopped`, `results: `)
}

func (s *suite) killedRank(t *testing.T) {
	testtier.Full(t) // e2e/kube kills a rank too
	run := s.startTraining(t)
	ranks := findProcesses(s.workers[1], jobID(t), "rank")
	if len(ranks) != 2 {
		t.Fatalf("ranks on worker 1: %v, want two", ranks)
	}
	check(t, s.workers[1].Signal(ranks[0].PID, syscall.SIGKILL))
	run.expectCause(t, 5, `rank [23].*signal 9`)
}

func (s *suite) partition(t *testing.T) {
	testtier.Full(t) // launcher's tests cover the heartbeat timeout
	run := s.startTraining(t)
	check(t, s.workers[1].SetPartitioned(true))
	defer func() { check(t, s.workers[1].SetPartitioned(false)) }()
	run.expectCause(t, 4, `node 1.*heartbeat`)
	s.awaitNoProcesses(t, s.workers[1]) // with no help from Ray or the launcher
}

// replacedPod checks that a pipeline restarted from its checkpoint on a new pod ends
// with the same bytes as an undisturbed run.
func (s *suite) replacedPod(t *testing.T) {
	flags := []string{"--ranks=2", "--set=scaling.device=cpu", "--set=scaling.threads=1", "--set=train.steps=400", "--strategy=pipeline"}
	run := s.submit(t, "qwen.yaml", append(flags, "--set=run.checkpoint.every=50", "--set=run.failure.max_failures=1")...)
	run.await(t, firstStep)
	eventually(t, time.Minute, func() error {
		if found, _ := filepath.Glob(s.head.Path(runDir(t) + "/checkpoint_*/manifest.json")); len(found) == 0 {
			return errors.New("no checkpoint was committed")
		}
		return nil
	})
	s.workers[1].Kill()
	s.addWorker(t).await(t, rayStarted)
	start(t, s.client.Command("env", append([]string{
		"--chdir=project", "/opt/gofsdp/gofsdp", "train", "qwen.yaml", "--set=run.name=undisturbed", "--set=run.processes.deadline=5m",
	}, flags...)...)).expect(t, 0)
	run.expect(t, 0)
	run.await(t, `(?s)worker-2.*joined.*resum`)
	const weights = "/model/model.safetensors"
	if readFile(t, s.head.Path(runDir(t)+weights)) != readFile(t, s.client.Path("/root/project/runs/undisturbed"+weights)) {
		t.Error("the weights differ from those of the undisturbed run")
	}
}

func (s *suite) killedPod(t *testing.T) {
	testtier.Full(t) // replacedPod kills a pod too
	run := s.startTraining(t)
	// After earlier tests have replaced workers, one of the job's nodes may be the head.
	i := slices.IndexFunc(s.workers, func(n *testcluster.Node) bool { return len(findProcesses(n, jobID(t), "agent")) > 0 })
	if i < 0 {
		t.Fatal("the job runs on no worker")
	}
	s.workers[i].Kill()
	run.expectCause(t, 5, s.workers[i].Name+`.*was lost`)
}

func (s *suite) deadHead(t *testing.T) {
	testtier.Full(t)                       // it waits for 30 s; the client is also tested against a stand-in
	run := s.startTraining(t, "--nodes=1") // worker 1 may be gone
	s.head.Kill()
	run.expectCause(t, 5, `lost contact with the Ray head`)
}
