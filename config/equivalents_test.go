package config

import (
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
)

func TestEquivalentsNameExistingKeys(t *testing.T) {
	b := Bind(new(Config))
	page, err := os.ReadFile("../docs/reference/trainer-keys.md") // a test of trainerkeys compares it with the tables
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(page)) {
		_, advice, _ := strings.Cut(line, " | ")
		for _, key := range trainerkeys.OwnKey.FindAllString(advice, -1) {
			if b.byKey[key] == nil {
				t.Errorf("%q mentions the unknown key %s", advice, key)
			}
		}
	}
	for key, f := range b.byKey {
		if advice := b.equivalentOf("", f.name); advice != "" && !strings.Contains(advice, "."+f.name) {
			t.Errorf("the tables hide the suggestion of %s", key)
		}
	}
}

func TestErrorsNameEquivalents(t *testing.T) {
	for _, c := range []struct{ set, yaml, want string }{
		{"train.learning_rate=1e-4", "train: {learning_rate: 1e-4}", "train.learning_rate: unknown key; use train.lr"},
		{"train.lora.r=8", "train: {lora: {r: 8}}", "train.lora.r: unknown key; use train.lora.rank"},
		{"train.gamma=0.5", "train: {dpo: {gamma: 0.5}}", "use train.dpo.simpo_gamma; rewards are never discounted, so remove PPO's gamma"},
		{"peft.lora_dropout=0.1", "lora_dropout: 0.1", "lora_dropout: unknown key; use train.lora.dropout, which is for supervised training"},
		{"warmup_ratio=0.1", "warmup_ratio: 0.1", "use train.warmup_ratio"},
		{"train.epochs=0.5", "train: {epochs: 1.5}", "; for a part of an epoch, set train.steps"},
		{"train.warmup=0.03", "train: {warmup: 0.03}", "; for a share of the run, set train.warmup_ratio"},
		{"train.batch_size=32", "gradient_accumulation_steps: 8", "if the recipe packs, set only train.batch"},
		{"train.grpo.batch_size=32", "train: {grpo: {per_device_train_batch_size: 8}}", "GPUs / num_generations, or at least 1; TRL 0.14 counts prompts, so do not divide its batch"},
		{"algorithm.filter_groups.enable=true", "dynamic_sample: true", "and reads no other metric"},
		{"actor_rollout_ref.rollout.val_kwargs.n=8", "val_kwargs: {n: 8}", "one greedy reply; remove the key"},
		{"worker.rollout.val_override_config.temperature=0.9", "val_override_config: {temperature: 0.9}", "one greedy reply; remove the key"},
		{"reward_model.overlong_buffer.len=4096", "overlong_buffer: {len: 4096}", "penalty_factor in train.grpo.reward_weights"},
		{"worker.actor.optim.strategy=adamw_bf16", "optim: adamw_8bit", "see train.optimizer"},
		{"ref_model=other", "ref_model: other", "always the initial model; remove the key"},
		{"trainer.nnodes=2", "nnodes: 2", "--ranks for the GPUs of all nodes"},
		{"use_bias_correction_kl=false", "use_bias_correction_kl: false", "k3 for false"},
		{"optim.lr=1e-6", "lr: 1e-6", "did you mean train.lr or train.vision.lr?"},
		{"n_samples_per_prompt=8", "n_samples_per_prompt: 8", "use train.grpo.num_generations"},
		{"eps_clip_high=0.28", "eps_clip_high: 0.28", "use train.grpo.epsilon_high"},
		{"pref_loss=simpo", "pref_loss: orpo", "use train.dpo.loss_type"},
		{"algorithm.adv_estimator=rloo", "advantage_estimator: rloo", "train.grpo.advantages; there is no critic"},
		{"data.max_response_length=9", "data: {max_response_length: 9}", "use train.grpo.max_completion_length"},
	} {
		flag, file := Bind(new(Config)), Bind(new(Config))
		flag.Set(c.set)
		file.Load("run.yaml", []byte(c.yaml))
		for _, b := range []*Binding{flag, file} {
			b.Set("data.path=rows.jsonl")
			if err := b.Check(); err == nil || !strings.HasSuffix(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %q", c.set, err, c.want)
			}
		}
	}
}
