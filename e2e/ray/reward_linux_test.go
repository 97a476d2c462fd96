package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// writeGRPOInputs adds what grpo.yaml names to the project. requires are the dependencies of its wheel.
func (s *suite) writeGRPOInputs(t *testing.T, requires ...string) {
	check(t, hubmodel.WriteWheel(s.client.Path("/root/project/dist/mean-1.0-py3-none-any.whl"), "def mean(x): return sum(x) / len(x)", requires...))
	check(t, hubmodel.Write(s.client.Path("/root/project/policy"), 4))
	var rows strings.Builder
	for i := range 32 {
		fmt.Fprintf(&rows, `{"prompt": "Question %d", "limit": 64}`+"\n", i)
	}
	writeFile(t, s.client, "/root/project/prompts.jsonl", rows.String())
}

// failedInstallation has a wheel whose dependency is missing. After pythonReward, the nodes have installed another
// wheel of the same name. Ray then reuses that for the launcher, and the failure is the agents'.
func (s *suite) failedInstallation(t *testing.T) {
	testtier.Full(t) // packages submit and ray test this error against a stand-in
	s.writeGRPOInputs(t, "absent-dependency")
	s.submit(t, "grpo.yaml", "--env=PIP_NO_INDEX=1", "--set=run.failure.max_failures=1").
		expectCause(t, exit.Usage, `installing the job's packages failed: .*No matching distribution found for absent-dependency`)
}

// failedInstallationOnHead fails before there is a launcher.
func (s *suite) failedInstallationOnHead(t *testing.T) {
	testtier.Full(t) // packages submit and ray test this error against a stand-in
	s.writeGRPOInputs(t)
	s.submit(t, "grpo.yaml", "--env=PIP_NO_INDEX=1", "--set=train.grpo.reward_packages=absent-package==1.0").
		expectCause(t, exit.Usage, `installing the job's packages failed: .*No matching distribution found for absent-package==1.0`)
}

// pythonReward trains a random model to prefer low token ids, with a function that imports a local wheel.
func (s *suite) pythonReward(t *testing.T) {
	testtier.Full(t) // e2e/kube has a GRPO job with a wheel too
	s.writeGRPOInputs(t)
	s.submit(t, "grpo.yaml").expect(t, 0, `held-out reward on \d+ prompts`)

	dir := s.head.Path(runDir(t))
	run, err := record.At(dir).ReadRun()
	check(t, err)
	const metric = "rewards/low_ids/mean"
	if before, after := run.GRPO.Before.Metrics[metric], run.GRPO.Exported.Metrics[metric]; after < before+0.2 {
		t.Errorf("%s went from %g to %g", metric, before, after)
	}
	if version := run.GRPO.Packages["mean"]; !strings.HasPrefix(version, "1.0 (") {
		t.Errorf("the record has the packages %v, want mean 1.0 with its hash", run.GRPO.Packages)
	}
	if groups := readFile(t, dir+"/completions.jsonl"); !strings.Contains(groups, `"low_ids":`) {
		t.Errorf("the saved groups lack their rewards: %.500s", groups)
	}
	logs := readFile(t, dir+"/logs/rank-0.log") + readFile(t, dir+"/logs/rank-1.log")
	for _, node := range s.workers {
		if !strings.Contains(logs, "rewards on "+node.Name) {
			t.Errorf("the logs lack Python's output on %s:\n%s", node.Name, logs)
		}
		eventually(t, waitTimeout, func() error {
			for _, p := range node.Processes() {
				if slices.Contains(p.Args, "REWARD_WORKER") || slices.Equal(p.Args, []string{"sleep", "3600"}) {
					return fmt.Errorf("%v is left on %s", p, node.Name)
				}
			}
			return nil
		})
	}
}
