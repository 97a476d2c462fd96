package e2e

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/ray"
)

// holdTask runs a task that holds all CPUs of the node with the given address, until the
// file /release appears there. Ray's list of actors does not show it.
const holdTask = `
import os, sys, time, ray

@ray.remote(num_cpus=8, resources={"node:" + sys.argv[1]: 0.001})
def hold():
    open("/held", "w").close()
    while not os.path.exists("/release"):
        time.sleep(0.2)
    os.remove("/held")
    os.remove("/release")

ray.get(hold.remote())
`

// occupy makes a worker busy until release is called or the test ends.
func (s *suite) occupy(t *testing.T, worker *testcluster.Node) (release func()) {
	writeFile(t, s.head, "/hold.py", holdTask)
	id := "hold-" + jobID(t)
	check(t, s.api.Submit(t.Context(), ray.JobSpec{ID: id, Entrypoint: "python /hold.py " + worker.IP}))
	eventually(t, waitTimeout, func() error { _, err := os.Stat(worker.Path("/held")); return err })
	release = func() {
		if _, err := os.Stat(worker.Path("/held")); err == nil {
			writeFile(t, worker, "/release", "")
		}
		s.awaitStatus(t, id, ray.Succeeded)
	}
	t.Cleanup(release)
	return release
}

func (s *suite) awaitStatus(t *testing.T, id string, want ray.Status) {
	t.Helper()
	eventually(t, waitTimeout, func() error {
		if job, err := s.api.Job(s.owner.Context(), id); job.Status != want {
			return errors.Join(err, fmt.Errorf("job %s is %s, want %s", id, job.Status, want))
		}
		return nil
	})
}

func (s *suite) busyNodeIsAvoided(t *testing.T) {
	testtier.Full(t) // waitingAgentIsDemand has a busy node too
	s.occupy(t, s.workers[0])
	run := s.submit(t, "random.yaml", "--nodes=1", "--ranks=1", "--set=run.processes.start_within=3m")
	run.expect(t, 0)
	run.await(t, `node 0 \(worker-1, `)
}

// waitingAgentIsDemand leaves one worker free, which has room for both agents. The first
// agent waits there for longer than the heartbeat timeout.
func (s *suite) waitingAgentIsDemand(t *testing.T) {
	release := s.occupy(t, s.workers[0])
	run := s.submit(t, "random.yaml", "--set=run.processes.heartbeat_timeout=10s")
	run.await(t, `waiting for nodes: need 2 nodes with 1 CPU`)
	demand := regexp.MustCompile(`'CPU': 1.0.*: 1\+ pending`)
	eventually(t, waitTimeout, func() error {
		time.Sleep(3 * time.Second) // the command takes a CPU-second
		status := start(t, s.head.Command("ray", "status"))
		status.expect(t, 0)
		if !demand.MatchString(status.output()) {
			return errors.New("ray status shows no pending demand")
		}
		return nil
	})
	release()
	run.expect(t, 0)
	run.await(t, `node 0 \(worker-0, `)
	run.await(t, `node 1 \(worker-1, `)
}

// oneAgentPerNode asks for four agents, which would all fit on one of the three nodes.
func (s *suite) oneAgentPerNode(t *testing.T) {
	testtier.Full(t) // waitingAgentIsDemand also keeps two agents apart
	run := s.submit(t, "random.yaml", "--nodes=4", "--ranks=4")
	var nodes []string
	eventually(t, waitTimeout, func() error {
		nodes = nil
		for _, node := range append([]*testcluster.Node{s.head}, s.workers...) {
			for range findProcesses(node, jobID(t), "agent") {
				nodes = append(nodes, node.Name)
			}
		}
		if len(nodes) < 3 {
			return fmt.Errorf("agents run on %q", nodes)
		}
		return nil
	})
	if !slices.Equal(nodes, []string{"head", "worker-0", "worker-1"}) {
		t.Errorf("agents run on %q, want one on each node", nodes)
	}

	// A second run that cannot start either leaves the nodes to the first.
	s.gofsdp(t, "submit", "project/random.yaml", "--nodes=4", "--ranks=4", "--set=run.name=queued", "--set=run.processes.start_within=5s").
		expect(t, 3, `Ray job `+jobID(t)+` is ahead in the queue`)

	s.gofsdp(t, "job", "stop", jobID(t)).expect(t, 0)
	run.expect(t, 143)
	for i := range 4 { // the pending one starts when another ends, and is stopped at once
		s.awaitStatus(t, fmt.Sprintf("%s-a1-n%d", jobID(t), i), ray.Stopped)
	}
}
