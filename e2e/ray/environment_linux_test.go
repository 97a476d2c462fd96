package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// environment trains an adapter on episodes, and evaluates it on the run's held-out rows in a second job.
func (s *suite) environment(t *testing.T) {
	check(t, hubmodel.Write(s.client.Path("/root/policy"), 4))
	writeFile(t, s.client, "/root/project/tasks.jsonl", strings.Repeat(`{"prompt": "Go", "kind": "training"}`+"\n", 4))
	writeFile(t, s.client, "/root/project/test-tasks.jsonl", strings.Repeat(`{"prompt": "Go", "kind": "test"}`+"\n", 9))
	t.Cleanup(func() { os.RemoveAll(s.client.Path("/root/project/trained")) }) // later jobs would upload it
	s.gofsdp(t, "train", "project/agent/warm.yaml").expect(t, 0)
	s.submit(t, "agent.yaml").expect(t, 0, `held-out reward on 9 prompts`)

	dir := s.head.Path(runDir(t))
	run, err := record.At(dir).ReadRun()
	check(t, err)
	trained := run.GRPO.Exported.Metrics
	if trained["tools/call_frequency"] != 1 || trained["reward"] <= 1 || trained["reward"] >= 2 {
		t.Errorf("each episode should call the tool once, and get 1 or 2: %v", trained)
	}
	check(t, os.CopyFS(s.client.Path("/root/project/trained/adapter"), os.DirFS(dir+"/adapter")))
	t.Run("EnvironmentEvaluation", func(t *testing.T) {
		job := s.submit(t, "agent-eval.yaml")
		job.expect(t, 0, `mean reward over 9 episodes`)
		if strings.Contains(job.output(), "lora_B is zero") {
			t.Error("the adapter was not trained")
		}
		var result struct{ Metrics record.Metrics }
		dir := s.head.Path(runDir(t))
		check(t, json.Unmarshal([]byte(readFile(t, dir+"/eval.json")), &result))
		if diff := cmp.Diff(trained, result.Metrics, cmpopts.EquateApprox(1e-9, 0)); diff != "" {
			t.Errorf("the metrics differ (-run +eval):\n%s", diff)
		}
		if replies := readFile(t, dir+"/replies.jsonl"); strings.Count(replies, `"role":"tool"`) != 9 {
			t.Errorf("the replies lack results:\n%s", replies)
		}
	})
	t.Run("FaultyServers", s.faultyServers)
}

// faultyServers trains on an environment whose servers fail, hang and die; see testdata/sandboxes.
func (s *suite) faultyServers(t *testing.T) {
	testtier.Full(t) // cmd/gofsdp trains on the same servers
	const log = "/root/sandbox-events.jsonl"
	project := s.client.Path("/root/project/sandboxes")
	python := func(script string, args ...string) {
		output, err := exec.Command("python3", append([]string{filepath.Join(project, script)}, args...)...).CombinedOutput()
		t.Logf("%s: %s", script, output)
		check(t, err)
	}
	python("prepare.py", log)
	s.submit(t, "sandboxes/run.yaml", "--set=scaling.nodes=2").expect(t, 0)
	python("audit.py", s.head.Path(runDir(t))+"/progress.csv", s.workers[0].Path(log), s.workers[1].Path(log))
	for _, worker := range s.workers {
		for _, p := range worker.Processes() {
			if command := strings.Join(p.Args, " "); strings.Contains(command, "sleep 600") || strings.Contains(command, "-I -S -c") {
				t.Errorf("%s has the process %s left", worker.Name, command)
			}
		}
	}
}
