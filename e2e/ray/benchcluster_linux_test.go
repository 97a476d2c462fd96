package e2e

import (
	"fmt"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/internal/testutil/testcluster"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// startBench benchmarks a tiny workload. When the test ends, none of its processes may be left.
func (s *suite) startBench(t *testing.T, args ...string) *process {
	run := s.gofsdp(t, append([]string{
		"bench", "cluster", "--out=" + jobID(t), "--set=model=project/qwen", "--set=data.sequence_length=16", "--set=train.steps=2",
	}, args...)...)
	const submitted = `submitted Ray job (\S+)\n`
	run.await(t, submitted)
	id := regexp.MustCompile(submitted).FindStringSubmatch(run.output())[1]
	t.Cleanup(func() {
		if t.Failed() {
			s.api.Stop(s.owner.Context(), id)
		}
		eventually(t, time.Minute, func() error {
			for _, node := range append([]*testcluster.Node{s.head}, s.workers...) {
				if left := findProcesses(node, id, "bench", "agent", "rank", "peers/cluster.py"); len(left) > 0 {
					return fmt.Errorf("processes left on %s: %v", node.Name, left)
				}
			}
			return nil
		})
	})
	return run
}

func (s *suite) benchCluster(t *testing.T) {
	testtier.Full(t) // bench/cluster tests the driver, and eightSimulatedGPUs the placement
	run := s.startBench(t, "--ranks=4", "--rounds=1", simBinary, "--set=scaling.device=sim", `--env=GOFSDP_SIM={"efa":true}`,
		"--python="+requireEnv(t, "GOFSDP_PYTHON"))
	run.expect(t, 0,
		`gofsdp +efa \(simulated\) +1 `, `gofsdp +tcp \(simulated\) +1 `, `pytorch +tcp \(gloo\) +1 .*FSDP2 2\.`,
		`pytorch over efa: not run: `, `The GPUs were simulated`)
	run.await(t, `auto chose .* profile 2x2 simulated NVIDIA L4`)
	run.await(t, `shifts across nodes: .* with NCCL_NCHANNELS_PER_NET_PEER=2; `)
	plan := s.gofsdp(t, "plan", "project/random.yaml", "--set=scaling.device=cuda", "--hardware="+jobID(t)+"/hardware.json")
	plan.expect(t, 0)
	plan.await(t, `2x2 simulated NVIDIA L4 over efa \(simulated\)`)
}

// benchClusterInterrupted runs on CPUs, with Ray's interpreter, which has no PyTorch.
func (s *suite) benchClusterInterrupted(t *testing.T) {
	testtier.Full(t)
	run := s.startBench(t, "--ranks=2", "--rounds=1000", "--set=scaling.device=cpu", "--set=scaling.threads=1")
	run.await(t, `(?s)round 2 of.*joined`)
	for _, p := range s.client.Processes() {
		if len(p.Args) > 1 && p.Args[1] == "bench" {
			check(t, s.client.Signal(p.PID, syscall.SIGINT))
		}
	}
	run.expect(t, 130, `gofsdp +tcp +\d`, `pytorch over tcp: not run: .*No module named`, `profile: `)
	run.await(t, `(?s)was stopped.*intra_node_bandwidth[^\n]*assumed\ninter_node_bandwidth[^\n]*measured`)
}
