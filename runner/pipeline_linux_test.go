package runner

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/checkpoint"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

// stages returns the settings of a pipeline on that many ranks.
func stages(ranks int, more ...string) []string {
	return append([]string{"scaling.sharding.strategy=pipeline", fmt.Sprint("scaling.num_workers=", ranks)}, more...)
}

const pipelineLR = 0.01

// pipelineConfigs changes into a directory with a pretrained model of five blocks, and returns a maker
// of configs that tune it on chats. replace has pairs of old and new text for its config.json.
func pipelineConfigs(t *testing.T, replace ...string) func(settings ...[]string) config.Config {
	pretraining := chatConfig(t)
	writeFile(t, "model/config.json",
		strings.NewReplacer(append(replace, `"num_hidden_layers": 1`, `"num_hidden_layers": 5`)...).Replace(testModel))
	common := []string{
		"model=" + filepath.Join(mustTrain(t, pretraining).Dir, "model"), "data.tokenizer=model", "data.path=chats.jsonl", "data.sequence_length=24",
		"train.steps=4", "train.batch=12", fmt.Sprint("train.lr=", pipelineLR), "train.schedule=constant", "train.optimizer.eps=1e-4",
	}
	return func(settings ...[]string) config.Config {
		return testConfig(t, "", slices.Concat(common, slices.Concat(settings...))...)
	}
}

func exportedFloats(t *testing.T, r Result) []float32 {
	file := []byte(weightsOf(t, r))
	tensors := file[8+binary.LittleEndian.Uint64(file):]
	values := make([]float32, len(tensors)/4)
	_, err := binary.Decode(tensors, binary.LittleEndian, values)
	must(t, err)
	return values
}

// wantCloseExports allows for rounding. A wrong weight, moment or batch would move a weight by
// a good part of the learning rate.
func wantCloseExports(t *testing.T, got, want Result) {
	t.Helper()
	a, b := exportedFloats(t, got), exportedFloats(t, want)
	if len(a) != len(b) {
		t.Fatalf("exported %d of %d weights", len(a), len(b))
	}
	for i := range b {
		if !(math.Abs(float64(a[i]-b[i])) < pipelineLR/100) {
			t.Fatalf("%v %v: weight %d is %v, want %v", got.Record.Strategy, got.Record.Mesh, i, a[i], b[i])
		}
	}
}

// wantSameResults compares two runs' exports, held-out losses, samples and task scores.
func wantSameResults(t *testing.T, got, want Result) {
	t.Helper()
	wantCloseExports(t, got, want)
	if a, b := knownValue(t, got.Record.Figures.HeldOutLoss), knownValue(t, want.Record.Figures.HeldOutLoss); !(math.Abs(a-b) <= 1e-4*b) {
		t.Errorf("the held-out loss is %v, want %v", a, b)
	}
	results := func(r *record.Run) []any {
		return []any{r.Samples, r.HeldOutSamples, r.Task, fmt.Sprint(r.ExportedStep)}
	}
	if diff := cmp.Diff(results(storedRecord(t, want)), results(storedRecord(t, got)), cmpopts.EquateApprox(1e-3, 0)); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

func TestPipelineRunEqualsOneRank(t *testing.T) {
	testtier.Long(t)
	var (
		lora    = []string{"train.lora.rank=3"}
		nf4     = []string{"train.lora.rank=3", "train.lora.base=nf4"}
		dpo     = []string{"train.objective=dpo", "data.path=pairs.jsonl", "data.share_prefixes=true", "data.sequence_length=32"}
		replies = []string{"train.sample.held_out=4", "train.sample.prompts=[q1]", "train.sample.tokens=4", "train.task.path=task.jsonl", "train.task.batch=2", "train.task.max_new_tokens=3"}
		choices = []string{"train.task.path=choices.jsonl"}
		best    = []string{"train.export_best=true", "train.eval_every=1", "data.holdout=0", "data.validation=unlike.jsonl", "data.sequence_length=64"}
		untied  = []string{`"tie_word_embeddings": true`, `"tie_word_embeddings": false`}
		experts = []string{`"qwen2"`, `"qwen3_moe", "num_experts": 3, "num_experts_per_tok": 2, "moe_intermediate_size": 16, "norm_topk_prob": true`}
		hybrid  = []string{`"qwen2"`, `"qwen3_5_text", "full_attention_interval": 2, "linear_conv_kernel_dim": 4, "linear_key_head_dim": 16,
			"linear_value_head_dim": 16, "linear_num_key_heads": 1, "linear_num_value_heads": 2`}
	)
	for _, c := range []struct {
		name                string
		model, work, layout []string
	}{
		{"full", nil, slices.Concat(replies, []string{"train.clip=0.1", "train.init_stop_tokens=true"}), stages(3, "train.micro_batch=1")},
		{"full best step", untied, slices.Concat(best, choices, []string{"train.steps=12", "train.eval_every=4"}), stages(2, "scaling.transport=tcp", "scaling.sharding.offload=optimizer", "train.micro_batch=3")},
		{"full DPO", nil, dpo, stages(4, "scaling.nodes=2", "train.recompute=block")},
		{"LoRA best step", untied, slices.Concat(lora, best), stages(2)},
		{"LoRA DPO hybrid", hybrid, slices.Concat(lora, dpo, replies), stages(2, "scaling.sharding.offload=optimizer")},
		{"NF4 DPO", nil, slices.Concat(nf4, dpo, choices), stages(3, "scaling.transport=tcp", "train.recompute=selective")},
		{"NF4 experts", experts, slices.Concat(nf4, replies), stages(4, "scaling.nodes=2", "scaling.sharding.mesh=2x2")},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name == "LoRA best step" || c.name == "NF4 DPO" {
				testtier.Full(t) // the other cases have each of their settings
			}
			configure := pipelineConfigs(t, c.model...)
			var pairs string
			for i := range 40 {
				pairs += fmt.Sprintf(`{"question": "q%d", "chosen": "a", "rejected": "b%d"}`+"\n", i, i%12)
			}
			writeFile(t, "pairs.jsonl", pairs)
			writeFile(t, "task.jsonl", chatRows("a", "the q1", "the q2", "the q33", "q4", "q5"))
			writeFile(t, "choices.jsonl", strings.Repeat(`{"prompt": "q", "completion": "a", "choices": ["b", "a"]}`+"\n", 5))
			writeFile(t, "unlike.jsonl", chatRows(strings.Repeat("zyxwvtsrp", 5), "q20", "q21", "q22")) // free text whose loss rises
			got, want := mustTrain(t, configure(c.work, c.layout)), mustTrain(t, configure(c.work))
			wantSameResults(t, got, want)
			step := fmt.Sprint(got.Record.ExportedStep)
			if (step != fmt.Sprint(configure(c.work).Train.Steps)) != slices.Contains(c.work, best[0]) {
				t.Errorf("exported step %s", step)
			}
		})
	}
}

// Each run continues the previous one's checkpoint by a step.
func TestPipelineCheckpointsReshard(t *testing.T) {
	testtier.Long(t)
	configure := pipelineConfigs(t)
	other := func(ranks int, strategy string) []string { return stages(ranks, "scaling.sharding.strategy="+strategy) }
	for _, c := range []struct {
		work    []string
		layouts [][]string
	}{
		{
			[]string{"train.export_best=true", "train.eval_every=1"},
			[][]string{stages(3), stages(2), other(3, "full_shard"), stages(4), other(2, "auto"), stages(2), nil},
		},
		{[]string{"train.lora.rank=3"}, [][]string{nil, stages(3), other(2, "no_shard"), stages(4, "scaling.sharding.mesh=2x2"), stages(1)}},
	} {
		var got Result
		for i, layout := range c.layouts {
			cfg := configure(c.work, layout, []string{fmt.Sprint("train.steps=", i+1), "run.checkpoint.every=1", "run.checkpoint.allow_changes=train.steps"})
			cfg.Run.Checkpoint.ResumeFrom = got.Dir
			if got = mustTrain(t, cfg); got.Record.Attempts[0].ResumedStep != i {
				t.Fatalf("%v: resumed from step %d, want %d", layout, got.Record.Attempts[0].ResumedStep, i)
			}
		}
		wantSameResults(t, got, mustTrain(t, configure(c.work, []string{fmt.Sprint("train.steps=", len(c.layouts))})))
	}
}

// faultVariable holds "kill", "block" or "delay", which befalls rank 1 of the first attempt before step 4.
const faultVariable = "GOFSDP_TEST_STAGE_FAULT"

func init() {
	fault := os.Getenv(faultVariable)
	if fault == "" {
		return
	}
	testHookBeforeReplicaCheck = func(r *preparedRank, step int) {
		if r.start.Rank != 1 || r.start.Attempt > 0 || step != 2 {
			return
		}
		afterStep := r.run.AfterStep
		r.run.AfterStep = func(sum train.Summary) error { // the peers go on to the next step
			for sum.Steps == 3 && fault == "kill" {
				if saved, _ := checkpoint.List(r.session.Context(), r.start.Dir); len(saved) > 0 {
					syscall.Kill(os.Getpid(), syscall.SIGKILL)
				}
				time.Sleep(10 * time.Millisecond)
			}
			if sum.Steps == 3 && fault == "block" {
				time.Sleep(time.Hour)
			}
			time.Sleep(300 * time.Millisecond)
			return afterStep(sum)
		}
	}
}

func TestPipelineSurvivesDelayedAndKilledRank(t *testing.T) {
	testtier.Long(t)
	configure := pipelineConfigs(t)
	for _, settings := range [][]string{
		stages(3, "run.checkpoint.every=2", "train.precision=bf16", "train.optimizer.stochastic_rounding=true", "train.micro_batch=1"),
		stages(2, "run.checkpoint.every=2", "train.lora.rank=3", "train.lora.base=nf4", "scaling.transport=tcp"),
	} {
		t.Setenv(faultVariable, "delay")
		want, cfg := mustTrain(t, configure(settings)), configure(settings)

		t.Setenv(faultVariable, "kill")
		_, err := Train(t.Context(), cfg, Options{})
		wantError(t, err, exit.Lost, "rank 1 was killed by signal 9")
		got := mustTrain(t, cfg)
		a := got.Record.Attempts
		if len(a) != 2 || a[1].ResumedStep != 2 || weightsOf(t, got) != weightsOf(t, want) || metricsOf(t, got) != metricsOf(t, want) {
			t.Errorf("%v: the resumed run differs; attempts: %+v", settings, a)
		}
	}
}

func TestPipelineRecordsBlocksAndShiftWaits(t *testing.T) {
	testtier.Medium(t)
	var out bytes.Buffer
	cfg := pipelineConfigs(t)(stages(2, "run.trace=1", "train.recompute=block", "train.recompute_blocks=1"))
	r, err := Train(t.Context(), cfg, Options{Stdout: &out})
	must(t, err)
	for rank, want := range []string{"1 attention (recompute block), 2 attention (recompute selective)", "2 attention (recompute selective)"} {
		if got := storedRecord(t, r).Attempts[0].RankStats[rank].Blocks; got != want {
			t.Errorf("rank %d has the blocks %q, want %q", rank, got, want)
		}
	}
	if !strings.Contains(out.String(), "shift wait") || !strings.Contains(out.String(), "of memory on rank 0") {
		t.Errorf("the output lacks the shift wait or the stage's memory:\n%s", &out)
	}
}
