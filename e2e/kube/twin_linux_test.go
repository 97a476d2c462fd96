package kube

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/generalprompts"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// twinOf27B trains a narrow Qwen3.5-27B with the config of init --lora, and with what init and auto
// choose for the real one on eight L4s. Its base first learns to stop, which keeps generation short.
func (s *suite) twinOf27B(t *testing.T, cluster string) {
	testtier.Full(t) // cmd/gofsdp has twins with pipelines, and loraOnGPUs fetches an adapter
	const home = "cd ~/twin\n"
	shape, _ := model.Builtin("qwen3.5-27b")
	texts := slices.Repeat(append(generalprompts.Probes(), generalprompts.Replay()...), 2) // a merge must occur twice
	check(t, hubmodel.WriteTwin(s.laptop.Path("/root/twin/random"), shape, 16, texts))
	s.run(t, home+`printf '{"messages": [{"role": "user", "content": "%s?"}, {"role": "assistant", "content": "No"}]}\n' {1..60} >base.jsonl
		echo '{model: random, data: {path: [base.jsonl], sequence_length: 64, holdout: 0},
  train: {steps: 20, batch: 1, lr: 0.01, baseline: none}, scaling: {threads: 1}}' >base.yaml
		gofsdp train base.yaml; mv runs/*/model base; rm -r runs random
		sed '1~2s/No/Yes/' base.jsonl >chats.jsonl`)
	log := s.start(t, home+`gofsdp init twin.yaml --model ./base --data chats.jsonl --lora --set train.steps=3 --set train.lr=5e-4 --set train.lora.merge=false
		gofsdp deploy run twin.yaml --ranks 8 --nodes 2 --strategy pipeline --set train.micro_batch=1 \
			--set train.recompute=selective --set train.head_rows=800 \
			--set scaling.device=cpu --set scaling.threads=1 --ray-cluster `+cluster).wait(t, 0)
	expect(t, log, `8 ranks as 1x8 \(pipeline\)`, `task accuracy: \d`, `(?m)^adapter: +runs/twin-\S+/adapter$`)
	s.run(t, home+"test -s runs/*/report.html")

	drift := regexp.MustCompile(`drift: \S+ nats per token`)
	local := drift.FindString(s.run(t, home+"gofsdp eval runs/*/adapter --drift"))
	if remote := drift.FindString(log); remote == "" || strings.Contains(remote, "0.00 ") || remote != local {
		t.Errorf("the cluster measured %q, and the fetched adapter has %q", remote, local)
	}
}
