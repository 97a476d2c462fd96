package e2e

import (
	"encoding/csv"
	"io"
	"math"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const simBinary = "--binary=/opt/gofsdp/gofsdp-sim"

// lossTolerance is relative. Both runs use fp32 and differ only in summation order.
const lossTolerance = 1e-5

func (s *suite) eightSimulatedGPUs(t *testing.T) {
	run := s.submit(t, "qwen.yaml", withRecordFlags(simBinary, `--env=GOFSDP_SIM={"efa":true,"defects":{"2":{"capture":"end"}}}`, "--set=scaling.nccl.require=efa")...)
	run.expect(t, 0, `results: `+runDir(t)+` on head`, `kubectl cp .*ray-train/head:`+runDir(t))
	run.await(t, `(?s)4 GPUs on `+s.workers[0].IP+`.*4 GPUs on `+s.workers[1].IP)
	run.await(t, `tokens/s.*efa \(simulated\)`)
	run.await(t, `cuStreamEndCapture.*; continuing with scaling.graphs: off`)
	s.checkRecord(t)

	start(t, s.client.Command("env", "--chdir=project", "/opt/gofsdp/gofsdp-sim", "train", "qwen.yaml",
		"--nodes=1", "--set=run.name=local", "--set=run.processes.deadline=5m")).expect(t, 0)
	got, want := losses(t, s.head.Path(runDir(t))), losses(t, s.client.Path("/root/project/runs/local"))
	t.Logf("losses on two nodes %v, on one machine %v", got, want)
	if len(got) != 3 || !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) <= lossTolerance*b }) {
		t.Errorf("want three losses that agree within %g", lossTolerance)
	}
}

func losses(t *testing.T, dir string) []float64 { return stepValues(t, dir, "loss") }

// stepValues returns a column of progress.csv.
func stepValues(t *testing.T, dir, column string) (list []float64) {
	rows, err := csv.NewReader(strings.NewReader(readFile(t, dir+"/progress.csv"))).ReadAll()
	check(t, err)
	for _, row := range rows[1:] {
		if cell := row[slices.Index(rows[0], column)]; cell != "" { // empty for an evaluation
			value, err := strconv.ParseFloat(cell, 64)
			check(t, err)
			list = append(list, value)
		}
	}
	return list
}

func (s *suite) smolLM2WithSlowNode(t *testing.T) {
	testtier.Full(t) // e2e/kube also fine-tunes a Hub model, and loads the export in transformers
	run := s.submit(t, "smollm.yaml")
	run.expect(t, 0, `verdict: better`)
	run.await(t, `(?s)\(avx.*step 4/4`)
	if n := s.weightDownloads.Load(); n != 2 {
		t.Errorf("the weights were downloaded %d times, want once per worker", n)
	}
	python := s.network.Command(requireEnv(t, "GOFSDP_PYTHON"), "check_export.py",
		s.smolLM, s.head.Path(runDir(t)+"/model"), s.client.Path("/root/project/text.jsonl"))
	python.Env = append(os.Environ(), "HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_PROGRESS_BARS=1", "OMP_NUM_THREADS=1")
	start(t, python).expect(t, 0, `loss in transformers`)
}

// rayJobSubmit uses Ray's own command line and packaging.
func (s *suite) rayJobSubmit(t *testing.T) {
	testtier.Full(t) // in e2e/kube, KubeRay submits with the same command
	start(t, s.client.Command("sh", "-ec", `
		mkdir plain; cp /opt/gofsdp/gofsdp project/random.yaml plain
		ray job submit --working-dir plain -- ./gofsdp launch random.yaml`)).expect(t, 0, `results: /tmp/ray/gofsdp/runs/random-0001 `, `succeeded`)
	_, err := os.Stat(s.head.Path("/tmp/ray/gofsdp/runs/random-0001/run.json"))
	check(t, err)
}

func (s *suite) jobCommands(t *testing.T) {
	id := jobID(t)
	s.submit(t, "qwen.yaml", "--no-wait", "--ranks=2", "--set=scaling.device=cpu", "--set=scaling.threads=1", endless).expect(t, 0, `gofsdp job stop `+id)
	follow := s.gofsdp(t, "job", "logs", "--follow", id)
	follow.await(t, firstStep)
	s.gofsdp(t, "job", "status", id).expect(t, 0, id+` RUNNING`)
	s.checkUpload(t)
	s.gofsdp(t, "job", "stop", id).expect(t, 0, id+` STOPPED`)
	follow.expect(t, 143, `was stopped`)
	s.gofsdp(t, "job", "logs", id).expect(t, 0, `results: `)
	s.gofsdp(t, "job", "stop", id).expect(t, 0, `already ended`)
	s.submit(t, "qwen.yaml").expect(t, 2, `already has a job `+id)
	if _, err := os.Stat(s.head.Path(runDir(t) + "/model/model.safetensors")); err != nil {
		t.Errorf("a stopped run must export its weights: %v", err)
	}
}

// checkUpload checks which files and secrets have reached the cluster.
func (s *suite) checkUpload(t *testing.T) {
	agent := findProcesses(s.workers[0], jobID(t), "agent")[0]
	for name, want := range map[string]bool{"text.jsonl": true, ".git/HEAD": false, "runs/old/run.json": false} {
		if got := s.workers[0].ProcFile(agent.PID, "cwd/"+name) != ""; got != want {
			t.Errorf("%s uploaded: %v, want %v", name, got, want)
		}
	}
	request, err := http.NewRequest(http.MethodGet, s.api.Address+"/api/jobs/", nil)
	check(t, err)
	request.Header.Set("Authorization", "Bearer "+rayToken)
	response, err := s.api.HTTP.Do(request)
	check(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	check(t, err)
	if jobs := string(body); !strings.Contains(jobs, "env_vars") || strings.Contains(jobs, hubToken) || strings.Contains(jobs, rayToken) {
		t.Errorf("want the jobs' environments without tokens, got %s", jobs)
	}
}
