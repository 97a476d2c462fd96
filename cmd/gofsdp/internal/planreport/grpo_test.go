package planreport

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
)

func TestPlanDescribesEpisodes(t *testing.T) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", []byte(`
model: tiny
data: {path: [unread.jsonl], sequence_length: 256}
train:
  objective: grpo
  lora: {rank: 4}
  grpo: {environment_factory: "unread.py:Shop", prompts_per_step: 3, updates_per_rollout: 3, max_prompt_length: 100, max_completion_length: 64, beta: 0.1}
scaling: {num_workers: 2, hardware: g6.12xlarge}
`))
	if err := b.Check(); err != nil {
		t.Fatal(err)
	}
	r, err := New(t.Context(), &cfg, b.Sources(), 0, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	r.writeGRPO(&out, r.grpo())
	for _, want := range []string{"KV caches of 164 tokens", "KL term", "72 instances in a rollout, up to 40 on a rank", "results are 50%", "a prompt has 100 tokens"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
}
