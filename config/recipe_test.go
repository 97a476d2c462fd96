package config

import (
	"strings"
	"testing"
)

func TestRecipeGetsOneError(t *testing.T) {
	const common = "learning_rate: 1.0e-4\nnum_train_epochs: 3.0\noutput_dir: out\nlogging_steps: 5\nbf16: true\ndo_train: true\nplot_loss: true\n"
	const batch = "per_device_train_batch_size: 2\ngradient_accumulation_steps: 8\n"
	for keys, want := range map[string][2]string{
		batch + "warmup_ratio: 0.1":                   {"examples_per_step=N, where N is 16 × the recipe's GPUs", "warmup_ratio=0.1"},
		batch + "warmup_steps: 0.05\nstage: dpo":      {"batch=N --set train.max_examples_per_step=N, where N is 16 ×", "warmup_ratio=0.05"},
		batch + "warmup_steps: 7\nwarmup_ratio: 0.1":  {"examples_per_step=N", "warmup=7"},
		batch + "num_generations: 4":                  {"grpo.prompts_per_step=N, where N is 16 × the recipe's GPUs / 4", "warmup=0"},
		"micro_batch_size: 3\nsample_packing: true":   {"batch=N --set data.share_prefixes=false, where N is 3 ×", "warmup=0"},
		"micro_batch_size: auto\nwarmup_ratio: [NaN]": {"examples_per_step=N, where N is " + batchFormula, "warmup=0"},
		"data: {train_batch_size: 512}\nactor_rollout_ref: {actor: {ppo_mini_batch_size: 128, optim: {lr_warmup_steps: 5}}}": {
			"grpo.prompts_per_step=128 --set train.grpo.updates_per_rollout=4", "warmup=20",
		},
		"data: {rollout_batch_size: 512}\nalgorithm: {adv_estimator: grpo, use_kl_loss: true, kl_coef: 1.0e-2}\nworker: {actor: {global_batch_size: 128}}": {
			"grpo.prompts_per_step=128 --set train.grpo.updates_per_rollout=4", "warmup=0\n  for the KL term: --set train.grpo.beta=0.01",
		},
		batch + "rlhf_type: grpo": {"grpo.prompts_per_step=N", "warmup=0\n  for the KL term: --set train.grpo.beta=0.04"},
	} {
		b := Bind(new(Config))
		b.Load("recipe.yaml", []byte(common+keys))
		got := b.Check().Error()
		if strings.Count(got, "recipe.yaml") != 1 || !strings.Contains(got, "batch: --set train."+want[0]) ||
			!strings.Contains(got, "warm-up: --set train."+want[1]+"\n") {
			t.Errorf("%s: got %s, want %q", keys, got, want)
		}
	}
}

func TestIntegerKeysAcceptWholeFloats(t *testing.T) {
	var c Config
	b := Bind(&c)
	b.Load("run.yaml", []byte("data: {path: [rows.jsonl]}\ntrain: {epochs: 3.0}"))
	b.Set("train.steps=100.00")
	if err := b.Check(); err != nil || c.Train.Epochs != 3 || c.Train.Steps != 100 {
		t.Errorf("got %d epochs, %d steps and %v", c.Train.Epochs, c.Train.Steps, err)
	}
}
