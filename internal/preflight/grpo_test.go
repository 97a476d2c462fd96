package preflight

import (
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/deploy"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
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
	r, err := New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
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

func TestPlanGivesRangeOfSamplingRounds(t *testing.T) {
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", []byte(`
model: tiny
data: {path: [unread.jsonl], sequence_length: 256}
train:
  objective: grpo
  steps: 10
  grpo: {rewards: [json], max_completion_length: 64, updates_per_rollout: 2, importance_sampling_level: sequence, max_sampling_rounds: 4}
scaling: {hardware: g6.12xlarge}
`))
	if err := b.Check(); err != nil {
		t.Fatal(err)
	}
	r, err := New(t.Context(), &cfg, b.Sources(), 0, autoplan.Agent{}, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	r.writeGRPO(&out, r.grpo())
	job := r.job().Estimate()
	job.Write(&out)
	for _, want := range []string{"GSPO: training includes one more forward pass", "if all groups need 4 rounds", "if tied groups need all sampling rounds"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, &out)
		}
	}
	if want := 10 * 3 * r.grpo().Generation; job.MaxResampling != want {
		t.Errorf("the later rounds take up to %g s, want %g", job.MaxResampling, want)
	}
}

func TestLongGRPOJobGetsAdviceThatHolds(t *testing.T) {
	testtier.Long(t)
	configure := func(settings ...string) (*config.Config, map[string]config.Source) {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", []byte(`
model: qwen2.5-7b
data: {path: [unread.jsonl], sequence_length: 2560}
train: {objective: grpo, steps: 300, precision: auto, lora: {rank: 16}, grpo: {rewards: [json], prompts_per_step: 2, max_completion_length: 2048}}
scaling: {num_workers: 2, hardware: g6.12xlarge, sharding: {strategy: auto}}
`))
		for _, s := range settings {
			b.Set(s)
		}
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		return &cfg, b.Sources()
	}
	cfg, sources := configure()
	r, err := New(t.Context(), cfg, sources, 0, autoplan.Agent{}, t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := r.Write(&out, false); err != nil {
		t.Fatal(err)
	}
	var printed []string
	for _, m := range regexp.MustCompile(`to about .* with --set (\S+)`).FindAllStringSubmatch(out.String(), -1) {
		printed = append(printed, m[1])
	}
	want := []string{"train.grpo.updates_per_rollout=4", "train.lora.base=int8", "train.grpo.max_completion_length=512"}
	deployed, err := EstimateJob(t.Context(), cfg, sources, deploy.Options{}, nil)
	if err != nil || !slices.Equal(printed, want) || len(deployed.Shorter) != len(want) {
		t.Fatalf("deploy run advises %+v (%v), and plan prints:\n%s", deployed.Shorter, err, &out)
	}
	for _, advice := range deployed.Shorter {
		cfg, sources := configure(advice.Set)
		got, err := EstimateJob(t.Context(), cfg, sources, deploy.Options{}, nil)
		if err != nil || math.Abs(got.Seconds/advice.Seconds-1) > 0.03 {
			t.Errorf("%+v: following it gives %.0f s (%v)", advice, got.Seconds, err)
		}
	}
	for _, setting := range []string{"train.steps=20", "run.checkpoint.resume_from=/results/earlier"} {
		cfg, sources := configure(setting)
		if got, err := EstimateJob(t.Context(), cfg, sources, deploy.Options{}, nil); err != nil || got.Shorter != nil {
			t.Errorf("%s: advises %+v (%v)", setting, got.Shorter, err)
		}
	}
}

func TestTurnsAndLatencyChangeThePriceButNotThePlan(t *testing.T) {
	plan := func(agent autoplan.Agent) (*Report, error) {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Load("run.yaml", []byte(`
model: tiny
data: {path: [unread.jsonl], sequence_length: 256}
train: {objective: grpo, grpo: {episode: "unread.py:play", prompts_per_step: 2, max_completion_length: 8, max_episode_calls: 20}}
scaling: {num_workers: 2, hardware: g6.12xlarge, sharding: {strategy: no_shard}}
`))
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		return New(t.Context(), &cfg, b.Sources(), 0, agent, t.Logf)
	}
	usual, err := plan(autoplan.Agent{})
	slow, slowErr := plan(autoplan.Agent{Turns: 20, Latency: 3 * time.Second})
	if err != nil || slowErr != nil {
		t.Fatal(err, slowErr)
	}
	var out strings.Builder
	slow.writeGRPO(&out, slow.grpo())
	if g := slow.grpo(); g.Generation < 60 || g.Generation > 62 || usual.grpo().Generation > 1 || slow.plan.Bytes() != usual.plan.Bytes() ||
		!regexp.MustCompile(`20 calls \(--turns\) .* 3 s after each \(--turn-latency\)`).MatchString(out.String()) {
		t.Errorf("20 waits of 3 s take %g s:\n%s", g.Generation, &out)
	}
	if _, err := plan(autoplan.Agent{Turns: 21}); err == nil || !strings.Contains(err.Error(), "max_episode_calls") {
		t.Errorf("got %v", err)
	}
}
