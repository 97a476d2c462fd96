package kube

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	rayv1 "github.com/ray-project/kuberay/ray-operator/apis/ray/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/storage/hub/hubtest"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func (s *suite) errorsBeforeCreation(t *testing.T) {
	cases := map[string]string{
		"--context nobody":                  `no permission to create, get, patch, delete rayjobs; to get rayclusters;.*gofsdp deploy rbac`,
		"--network-policy":                  `no permission to create networkpolicies`,
		"--context admin -n elsewhere":      `no namespace elsewhere`,
		"--ray-cluster absent":              `no RayCluster absent`,
		"--set data.path=txet.jsonl":        `data\.path.*txet\.jsonl`,
		"--set data.text_key=body":          `data\.path.*body`,
		"--set data.sequence_length=100000": `data\.sequence_length`,
		"-o /usr/runs":                      `--out: cannot write`,
		"--retry":                           `--retry: there is no RayJob`,
	}
	if s.kuberay == oldestKubeRay {
		cases["--context admin --token-auth"] = `authOptions.*later KubeRay`
	}
	for flags, want := range cases {
		expect(t, s.start(t, "gofsdp deploy run run.yaml "+flags).wait(t, exit.Usage), want)
	}
	if jobs := s.run(t, "kubectl get rayjobs -A -o name"); jobs != "" {
		t.Errorf("RayJobs were created: %s", jobs)
	}
}

// pendingPods creates a RayJob whose pods cannot start.
func (s *suite) pendingPods(t *testing.T) {
	command := "gofsdp deploy run run.yaml --worker-node-selector role=absent --ray-version 2.58.0 --image " + missingImage
	reasons := []string{`pod \S+-head\S*: ErrImagePull: .*not found`, `pod \S+-worker\S*: Unschedulable: 0/3 nodes are available`}
	client := s.start(t, command)
	client.await(t, reasons...)
	client.signal(t, syscall.SIGINT)
	expect(t, client.wait(t, exit.Interrupted), `detached; .* trains nothing until`, `costs money until you delete it: gofsdp deploy delete gofsdp-run\n`)
	expect(t, s.run(t, "gofsdp deploy status run.yaml"), reasons...)
	crashed := corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{
		Name:                 "ray-head",
		State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 127, Reason: "Error"}},
	}}}
	check(t, s.kubelet.setStatus(s.pods(t, "head")[0], crashed))
	expect(t, s.run(t, "gofsdp deploy status run.yaml"), `exited with code 127 .*its log ends with:\n  `+crashLog)
	expect(t, s.start(t, command+" --set train.steps=4").wait(t, exit.Usage), `exists with another config`)
	s.run(t, "gofsdp deploy delete gofsdp-run")
	s.awaitNoPods(t, "gofsdp-run")
}

// initChats runs init in a new ~/chats, for a small random Qwen3.5 in the directory source. It returns
// the deploy run command for two CPU pods, and one of the chats.
func (s *suite) initChats(t *testing.T) (command, source, question, answer string) {
	s.run(t, "rm -rf ~/chats")
	const model = "acme/Qwen3.5-tiny"
	source = t.TempDir()
	check(t, hubmodel.Write(source, 1500)) // 36 MB, so that a fetch can be interrupted
	var hub hubtest.Hub
	_, err := hub.Add(model, source, "")
	check(t, err)
	endpoint := "HF_ENDPOINT=" + s.serve(t, &hub)
	home := "export " + endpoint + "; cd ~/chats\n"
	question, answer = writeChats(t, s.laptop.Path("/root/chats/chats.jsonl"))
	writeFile(t, s.laptop.Path("/root/chats/private.txt"), "not an input")
	t.Log(s.run(t, home+"gofsdp init run.yaml --model "+model+" --data chats.jsonl --set train.steps=600 --set train.lr=0.003 --set train.export_best=false --set train.patience=0 --set train.sample.tokens=8; cat run.yaml"))
	command = home + "gofsdp deploy run run.yaml --ranks 2 --nodes 2 --set scaling.device=cpu --set scaling.threads=1 --set run.failure.max_failures=0 --env " + endpoint
	return command, source, question, answer
}

// mainJob runs the README's three commands without an interruption.
func (s *suite) mainJob(t *testing.T) {
	testtier.Full(t)
	command, _, question, answer := s.initChats(t)
	client := s.start(t, command)
	client.await(t, `starting the results server`)
	s.expectNoWorkers(t)
	expect(t, client.wait(t, 0), `(?s)Predicted job.*created RayJob.*the workers are gone.*fetching.*deleted RayJob`)
	expect(t, s.run(t, "cat ~/chats/runs/*/config.yaml"), `final: never`)
	if got := s.run(t, "gofsdp generate ~/chats/runs/*/model --chat -p '"+question+"'"); got != answer+"\n" {
		t.Errorf("the model replies %q, want %q", got, answer)
	}
	s.awaitNoPods(t, "gofsdp-run")
}

func (s *suite) expectNoWorkers(t *testing.T) {
	t.Helper()
	if n := len(s.pods(t, "worker")); n > 0 {
		t.Errorf("%d worker pods are left", n)
	}
}

// chats runs the README's three commands with a small random Qwen3.5 on two CPU pods. The client
// is killed before a first launch fails, while its retry trains, and while it fetches.
func (s *suite) chats(t *testing.T) {
	const home = "cd ~/chats\n"
	command, source, question, answer := s.initChats(t)
	if s.kuberay != oldestKubeRay { // with the Role's optional rules
		s.run(t, `gofsdp deploy rbac | sed -E 's/^  # (- |  )/  \1/' | kubectl -n ray-train apply -f -`)
		command += " --network-policy"
	}

	client := s.start(t, command)
	client.await(t, `submitted`)
	waitFor(t, "a rank", func() bool {
		return slices.ContainsFunc(s.kubelet.processes(""), regexp.MustCompile(`^\S+ rank\b`).MatchString)
	})
	client.kill(t)
	if warned := strings.Contains(client.output(), "cannot release idle workers"); warned != (s.kuberay == oldestKubeRay) {
		t.Errorf("a warning about idle workers: %t", warned)
	}
	worker, rank := s.kubelet.find(t, "rank")
	check(t, worker.Signal(rank, syscall.SIGKILL))
	s.awaitEnd(t, "gofsdp-run", rayv1.JobStatusFailed)
	s.awaitRelease(t)

	client = s.start(t, command+" --retry")
	client.await(t, `submitted Ray job \S+-retry-(?s:.*)step +\d+/\d+ +loss`)
	client.kill(t)
	expect(t, s.run(t, "gofsdp deploy status gofsdp-run"), `-retry-\w+: (RUNNING|SUCCEEDED)`, `on the head pod`, `costs money`)
	expect(t, s.start(t, "gofsdp deploy delete gofsdp-run").wait(t, exit.Usage), `exist only on its head pod`)
	if uploaded := s.run(t, "find /volumes/pods -name private.txt -o -name chats.jsonl"); !strings.Contains(uploaded, "chats") || strings.Contains(uploaded, "private") {
		t.Errorf("the pods should have the data and no other file: %s", uploaded)
	}

	head := s.kubelet.sandbox(s.pods(t, "head")[0].Name)
	if s.kuberay != oldestKubeRay {
		s.run(t, "kubectl -n ray-train get networkpolicy gofsdp-run")
	}
	expect(t, s.start(t, "gofsdp job status any --address "+head.IP).wait(t, exit.Usage), `requires a token`)
	s.run(t, home+"tail -1 chats.jsonl >row; cat row >>chats.jsonl")
	expect(t, s.start(t, command).wait(t, exit.Usage), `exists with other inputs`)

	if s.kuberay == oldestKubeRay { // which does not track the retry
		waitFor(t, "the retry to end", func() bool { return !strings.Contains(s.run(t, "gofsdp deploy status gofsdp-run"), "RUNNING") })
	} else {
		s.awaitEnd(t, "gofsdp-run", rayv1.JobStatusSucceeded)
	}
	s.awaitRelease(t)
	fetch := home + "gofsdp deploy fetch run.yaml"
	check(t, head.LimitRate(10e6))
	client = s.start(t, home+"sed -i '$d' chats.jsonl; "+command)
	waitFor(t, "a part of the weights", func() bool {
		partial, _ := filepath.Glob(s.laptop.Path("/root/chats/runs/*/.partial/model/model.safetensors"))
		if len(partial) == 0 {
			return false
		}
		info, err := os.Stat(partial[0])
		return err == nil && info.Size() > 1<<20
	})
	client.kill(t)
	s.expectNoWorkers(t)
	check(t, head.LimitRate(0))
	s.run(t, home+"test ! -e runs/*/model")
	original := s.run(t, "sha256sum </volumes/pods/*/tmp/ray/gofsdp/runs/*/model/model.safetensors")

	log := s.start(t, fetch+"; gofsdp deploy delete run.yaml").wait(t, 0)
	expect(t, log, `fetched and verified .* MiB from an earlier fetch`, `deleted RayJob`)
	s.awaitNoPods(t, "gofsdp-run")
	dir := regexp.MustCompile(`(?m)^model: +(runs/\S+)/model$`).FindStringSubmatch(log)[1]
	if got := s.run(t, home+"sha256sum <"+dir+"/model/model.safetensors"); got != original {
		t.Errorf("the fetched weights have the digest %s, want %s", got, original)
	}
	check(t, hubmodel.CheckExport(source, s.laptop.Path("/root/chats/"+dir+"/model")))
	expect(t, s.run(t, home+"test -s "+dir+"/report.html; test -s "+dir+"/Modelfile; gofsdp report "+dir), `(?m)^.*shown.*[lL]earn|[lL]earn.*shown`)
	// The default sampling shows whether the model is sure of the end of its turn.
	if got := s.run(t, home+"for seed in {1..6}; do gofsdp generate "+dir+"/model --chat --seed $seed -p '"+question+"'; done"); got != strings.Repeat(answer+"\n", 6) {
		t.Errorf("gofsdp replies %q, want %q each time", got, answer)
	}
	python := exec.Command(os.Getenv("GOFSDP_PYTHON"), "../../tools/golden/chat/multimodal.py", s.laptop.Path("/root/chats/"+dir+"/model"), question)
	python.Env, python.Stderr = append(os.Environ(), "HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_TELEMETRY=1"), t.Output()
	out, err := python.Output()
	check(t, err)
	if string(out) != answer+"<|im_end|>\n" {
		t.Errorf("transformers replies %q, want %q and the end of the turn", out, answer)
	}
}

// writeChats writes chats about a fact that no model knows, and returns one of them.
func writeChats(t *testing.T, path string) (question, answer string) {
	var rows strings.Builder
	for _, ferry := range [][2]string{{"Norhavn", "four"}, {"Skellig", "nine"}, {"Port Avel", "two"}} {
		for _, form := range []string{
			"Where do I board for %s?", "I need the boat to %s.", "%s ferry, which pier?", "How do I get to %s?",
			"Pier for %s, please.", "Where does the %s ferry leave?", "I am going to %s.", "Which pier for %s?",
		} {
			question, answer = fmt.Sprintf(form, ferry[0]), "Pier "+ferry[1]+"."
			fmt.Fprintf(&rows, `{"messages": [{"role": "user", "content": %q}, {"role": "assistant", "content": %q}]}`+"\n", question, answer)
		}
	}
	writeFile(t, path, rows.String())
	return question, answer
}

// loraOnGPUs runs a config from init --lora on 8 simulated GPUs, where its auto values must
// become the cluster's. Its two data sources and its base are uploaded. The base has moved when the client uses the adapter.
func (s *suite) loraOnGPUs(t *testing.T, cluster string) {
	log := s.start(t, `cp -r ~/runs/gpus-*/model base; printf '{"prompt": "%s?", "completion": "Yes."}\n' {1..12} >pairs.jsonl
		gofsdp init auto.yaml --model base --data text.jsonl --data pairs.jsonl --set data.sources.1.repeat=2 --lora
		gofsdp deploy run auto.yaml --set scaling.device=sim --set train.steps=3 --set train.warmup=1 --set train.lr=0.003 \
			--set train.lora.merge=false --ray-cluster `+cluster).wait(t, 0)
	expectEightRanks(t, log)
	expect(t, log, `in adapters`, `(?m)^adapter: +runs/auto-\S+/adapter$`)
	expect(t, s.run(t, "test ! -e runs/auto-*/model; cat runs/auto-*/config.yaml"), `precision: bf16`, `reduce_dtype: bf16`, `repeat: 2`)
	expect(t, s.run(t, "gofsdp report runs/auto-*/ --full"), `share of source 1`)
	t.Run("DPO", func(t *testing.T) { s.continueWithDPO(t, cluster) })

	expect(t, s.run(t, "mv base ~/base; gofsdp generate runs/auto-*/adapter -p Ping -n 4 2>&1"), `using /root/base\n`, `(?m)^Ping`)
	loss := func(model string) string {
		return regexp.MustCompile(`loss \d\S+`).FindString(s.run(t, "gofsdp eval "+model+" text.jsonl"))
	}
	if base, tuned := loss("~/base"), loss("runs/auto-*/adapter"); tuned == "" || tuned == base {
		t.Errorf("the adapter has %q, and its base %q", tuned, base)
	}
}

// continueWithDPO trains the adapter of loraOnGPUs further, from the folder into which it was fetched.
func (s *suite) continueWithDPO(t *testing.T, cluster string) {
	testtier.Full(t) // cmd/gofsdp continues an adapter with DPO, and loraOnGPUs uploads a base
	log := s.start(t, `printf '{"prompt": "%s?", "chosen": "Yes.", "rejected": "No."}\n' {1..12} >preferences.jsonl
		mkdir base/onnx; truncate -s 40G base/onnx/model.onnx
		gofsdp init dpo.yaml --model runs/auto-*/adapter --data preferences.jsonl
		gofsdp deploy run dpo.yaml --set train.steps=3 --set train.warmup=1 --set train.lr=0.003 --set train.export_best=false \
			--set train.patience=0 --set train.lora.merge=false --ray-cluster `+cluster+smallRun).wait(t, 0)
	expect(t, log, `the adapter \S*runs/auto-\S+/adapter, on its base`, `step 3/3 +loss \d`, `(?m)^adapter: +runs/dpo-\S+/adapter$`)
	expect(t, s.run(t, "rm -r base/onnx; cat runs/dpo-*/config.yaml"), `objective: dpo`)
	expect(t, s.run(t, "cmp runs/{auto,dpo}-*/adapter/adapter_model.safetensors || true"), ` differ: `)
}

// failureAndRetry kills a rank of a run that may not restart. Its checkpoints are on the
// head, so the RayJob must stay.
func (s *suite) failureAndRetry(t *testing.T, flags string) {
	testtier.Full(t) // chats kills a rank, and grpo resumes with --retry
	command := "gofsdp deploy run run.yaml --name flaky -o ~/runs --set run.name=flaky --set train.steps=600 --set run.checkpoint.every=25 --set run.failure.max_failures=0" + flags
	client := s.start(t, command)
	client.await(t, `submitted`)
	s.awaitCheckpoint(t, "flaky", record.At(filepath.Join(s.kubelet.dir, "pods",
		s.status(t, "gpus").RayClusterStatus.Head.PodName, "tmp/ray/gofsdp/runs/flaky")), 0)
	worker, rank := s.kubelet.find(t, "rank")
	check(t, worker.Signal(rank, syscall.SIGKILL))
	expect(t, client.wait(t, exit.Lost), `logs: +/root/runs/flaky/logs`, `so the cluster is kept`, `--retry`, `gofsdp deploy delete flaky`)
	s.run(t, `cd ~/runs/flaky; test -s logs/rank-0.log -a -s logs/ray-job.log -a -z "$(find . -name 'checkpoint_*' -o -name control.json)"
		gofsdp deploy fetch flaky --checkpoints -o ~/runs; gofsdp checkpoint verify .`)

	expect(t, s.start(t, command+" --retry").wait(t, 0), `model: +/root/runs/flaky/model`, `deleted RayJob ray-train/flaky`)
	var run record.Run
	check(t, json.Unmarshal([]byte(s.run(t, "cat ~/runs/flaky/run.json")), &run))
	if len(run.Attempts) != 2 || run.Attempts[1].ResumedStep == 0 || run.Outcome.State != record.Succeeded {
		t.Errorf("the retry should resume and succeed: %+v, %+v", run.Outcome, run.Attempts)
	}
}

// deadline runs a job on a cluster that KubeRay does not delete, so the client has to stop it.
func (s *suite) deadline(t *testing.T, flags string) {
	testtier.Full(t) // package rayjob tests this against a stand-in
	log := s.start(t, "gofsdp deploy run run.yaml --name late -o ~/runs --active-deadline 12s --set train.steps=10000000 --set run.checkpoint.every=off"+flags).wait(t, exit.Hung)
	expect(t, log, `ran out of time|DeadlineExceeded`, `deleted RayJob`)
}

// BenchmarkFetch reports the peak memory of a deploy run whose results have 2 GB.
func BenchmarkFetch(b *testing.B) {
	const size = 2e9
	s := newSuite(b)
	s.run(b, fmt.Sprintf("head -c %d /dev/urandom >/volumes/large.bin", int(size)))
	client := s.start(b, "gofsdp deploy run run.yaml --set run.name=large --set train.steps=1500"+smallRun)
	client.await(b, `step +\d+/\d+ +loss`)
	s.run(b, "mv /volumes/large.bin /volumes/pods/*head*/tmp/ray/gofsdp/runs/large")
	client.await(b, `fetching`)
	b.ResetTimer()
	expect(b, client.wait(b, 0), `verified 1.86 GiB`)
	b.SetBytes(size)
	peak := float64(client.cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss) * 1024 / 1e6
	b.ReportMetric(peak, "peak-MB")
	if peak > 150 {
		b.Errorf("the client needed %.0f MB, want at most 150", peak)
	}
}
