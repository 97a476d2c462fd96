//go:build sim && cgo

package runner

import (
	"context"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestGRPOOnSimulatedGPUs(t *testing.T) {
	configure := grpoConfigs(t, "scaling.device=sim", "scaling.num_workers=2", "scaling.sharding.strategy=auto", "train.precision=bf16", "train.export=bf16",
		"train.steps=2", "train.export_best=false", "run.checkpoint.every=1", "run.processes.deadline=10m", "data.holdout=0.1",
		`train.grpo.rewards=["pattern:[a-z]", "pattern:[A-Z]"]`, "train.grpo.prompts_per_step=3", "train.grpo.temperature=0.7")
	cfg := configure()
	gpuHeads := strings.NewReplacer(`"hidden_size": 32`, `"hidden_size": 64`, `"num_attention_heads": 2`, `"num_attention_heads": 1`, `"head_dim": 16`, `"head_dim": 64`)
	writeFile(t, filepath.Join(cfg.Model, "config.json"), gpuHeads.Replace(testModel))
	r, out, err := trainWithOutput(t, cfg)
	must(t, err)
	wantMatch(t, out, `(?s)strategy: auto chose .* in bf16.*each on simulated .* as exported`)
	wantMatch(t, r.Record.SelfTest.Result, "^passed$")

	wantOnPolicySamples(t, r, cfg.Train.Steps)

	resumed := mustTrain(t, configure("scaling.self_test=false", "run.checkpoint.resume_from="+filepath.Join(r.Dir, checkpoint.Name(1))))
	if weightsOf(t, resumed) != weightsOf(t, r) {
		t.Error("the weights differ after a resume")
	}
}

// wantOnPolicySamples compares each step's sampled and trained log-probabilities. Generation with stale
// weights, a wrong cache or another temperature would differ by more than bf16's rounding.
func wantOnPolicySamples(t *testing.T, r Result, steps int) {
	t.Helper()
	gaps := strings.Fields(strings.Join(grpoMetrics(t, r)["sampling/sampling_logp_difference/mean"], " "))
	if len(gaps) != steps {
		t.Fatalf("only %d steps trained a completion", len(gaps))
	}
	for i, text := range gaps {
		if gap, err := strconv.ParseFloat(text, 64); err != nil || gap > 0.01 {
			t.Errorf("step %d: the sampled and trained log-probabilities differ by %s", i+1, text)
		}
	}
}

func TestGRPOWithSpreadBlocksResumesOnSimulatedGPUs(t *testing.T) {
	testtier.Full(t)
	const steps = 3
	configure := grpoConfigs(t, stages(2, "scaling.device=sim", "scaling.self_test=false", "scaling.sharding.block_placement=spread",
		"train.lora.rank=4", "train.precision=bf16", "train.steps="+strconv.Itoa(steps), "train.export_best=false",
		"train.eval_every=0", "train.sample.held_out=0", "run.checkpoint.every=1", "run.processes.deadline=10m", "data.holdout=0.1",
		`train.grpo.rewards=["pattern:[a-m]", "pattern:[n-z]", "pattern:[0-9]"]`, "train.grpo.prompts_per_step=2", "train.grpo.generation_batch=3",
		"train.grpo.max_completion_length=6")...)
	// Pretraining makes the replies repeat each other, so that there are drafts.
	pretraining := chatConfig(t)
	writeFile(t, "model/config.json", strings.NewReplacer(`"num_hidden_layers": 1`, `"num_hidden_layers": 4`, `"hidden_size": 32`, `"hidden_size": 64`,
		`"num_attention_heads": 2`, `"num_attention_heads": 1`, `"head_dim": 16`, `"head_dim": 64`,
		`"qwen2"`, `"qwen3_5_text", "full_attention_interval": 2, "linear_conv_kernel_dim": 4, "linear_key_head_dim": 128,
			"linear_value_head_dim": 128, "linear_num_key_heads": 1, "linear_num_value_heads": 1`).Replace(testModel))
	model := "model=" + filepath.Join(mustTrain(t, pretraining).Dir, "model")

	cyclic := mustTrain(t, configure(model, "scaling.sharding.block_placement=cyclic"))

	cfg := configure(model)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	_, err := Train(ctx, cfg, Options{Reporter: onStep(func(int) error {
		stop()
		return nil
	})})
	wantError(t, err, exit.Interrupted, "canceled")
	spread := mustTrain(t, cfg)
	attempts := storedRecord(t, spread).Attempts
	if len(attempts) != 2 || attempts[1].ResumedStep == 0 || attempts[1].ResumedStep == steps {
		t.Fatalf("attempts: %+v", attempts)
	}
	for rank := range 2 {
		wantMatch(t, attempts[1].RankStats[rank].Blocks, "^1 attention, 1 recurrent$")
	}
	if d := cyclic.Record.Drafts; d == nil || d.Computed == 0 || spread.Record.Drafts == nil {
		t.Errorf("the runs have no drafts: %+v and %+v", d, spread.Record.Drafts)
	}
	t.Logf("resumed from step %d; drafts: %+v", attempts[1].ResumedStep, spread.Record.Drafts)
	wantOnPolicySamples(t, spread, steps)
	wantSameGRPORun(t, spread, cyclic)

	moved := mustTrain(t, configure(model, "run.checkpoint.resume_from="+filepath.Join(cyclic.Dir, checkpoint.Name(steps-1))))
	if weightsOf(t, moved) != weightsOf(t, cyclic) {
		t.Error("the weights differ after a checkpoint of the cyclic placement was resumed with spread blocks")
	}
}

func TestKLReferenceResumesOnSimulatedGPUs(t *testing.T) {
	configure := klConfigs(t, "scaling.num_workers=2", "scaling.self_test=false", "run.processes.deadline=10m",
		"train.eval_every=0", "train.sample.held_out=0", "data.holdout=0", "train.grpo.prompts_per_step=2")
	want := mustTrain(t, configure())
	wantSameKL(t, mustTrain(t, configure(fromStep2(want), "scaling.device=sim", "scaling.sharding.offload=optimizer")), want)
}
