package recipe_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const (
	mlxCommand     = "mlx_lm.lora --train --model ./Qwen3-tiny --data data/uneven --num-layers 1 "
	verlSFTCommand = "verl.trainer.sft_trainer model.path=Qwen2.5-tiny data.train_files=data/uneven/train.jsonl "
	smallSteps     = "testdata/small-steps.json"
)

// Each step has all rows, so that their order does not matter. MLX's later steps show its Adam without bias correction.
var smallRecipes = []string{
	mlxCommand + "--fine-tune-type full --batch-size 14 --iters 3 --learning-rate 1e-3",
	mlxCommand + "--fine-tune-type full --batch-size 1 --grad-accumulation-steps 14 --iters 28 --mask-prompt --optimizer adamw",
	verlSFTCommand + "data.train_batch_size=14 trainer.total_epochs=1",
}

func enterSmallFixture(t *testing.T) {
	enterFixture(t)
	writeUnevenRows(t)
	writeFile(t, "Qwen3-tiny/chat_template.jinja", plainTemplate)
	content, err := os.ReadFile("Qwen3-tiny/config.json")
	must(t, err)
	const defaults = `{"rms_norm_eps": 1e-6, "rope_theta": 10000, "tie_word_embeddings": false, ` // MLX has none
	writeFile(t, "Qwen3-tiny/config.json", defaults+string(content[1:]))
}

func TestRealTrainersMatchSmallSteps(t *testing.T) {
	path, err := filepath.Abs(smallSteps)
	must(t, err)
	mlx, verl := python(t, "mlx", "small_steps.py", "mlx"), python(t, "trl", "small_steps.py", "verl")
	packages, _ := filepath.Glob(filepath.Join(filepath.Dir(verl.Path), "../../verl/lib/*/site-packages"))
	verl.Env[len(verl.Env)-1] += ":" + strings.Join(packages, ":")
	enterSmallFixture(t)
	const convert = "import pandas; pandas.read_json('data/uneven/train.jsonl', lines=True).to_parquet('rows.parquet')"
	conversion := exec.CommandContext(t.Context(), verl.Path, "-c", convert)
	conversion.Env = verl.Env
	run(t, conversion)
	var steps []firstStep
	for _, command := range smallRecipes {
		trainer, words := mlx, splitWords(command)[1:]
		if strings.HasPrefix(command, "verl") {
			trainer, words = verl, append(words, "data.train_files=rows.parquet")
		}
		cmd := exec.CommandContext(t.Context(), trainer.Path, append(trainer.Args[1:3:3], words...)...)
		cmd.Env = trainer.Env
		out := bytes.TrimSpace(run(t, cmd))
		var own []firstStep
		must(t, json.Unmarshal(out[bytes.LastIndexByte(out, '\n')+1:], &own))
		for _, step := range own {
			steps = append(steps, firstStep{Command: command, Loss: step.Loss, Norm: step.Norm})
		}
	}
	if *rewrite {
		text, _ := json.MarshalIndent(steps, "", "  ")
		writeFile(t, path, string(text)+"\n")
	}
	for i, want := range readFirstSteps(t, path) {
		want.compare(t, steps[i])
	}
}

func TestSmallImportersMatchRecordedSteps(t *testing.T) {
	testtier.Long(t)
	want := readFirstSteps(t, smallSteps)
	enterSmallFixture(t)
	var got []firstStep
	for _, command := range smallRecipes {
		cfg, err := importCommand(t, command, initconfig.Options{})
		must(t, err)
		steps, _ := trainSteps(t, cfg, cfg.Train.Steps)
		for _, step := range steps {
			got = append(got, firstStep{Command: command, Loss: step.Loss, Norm: step.Norm})
		}
	}
	if len(got) != len(want) {
		t.Fatalf("got %d steps, want %d", len(got), len(want))
	}
	for i := range want {
		want[i].compare(t, got[i])
	}
}

func TestSmallImportersCarryOrRefuse(t *testing.T) {
	enterSmallFixture(t)
	writeFile(t, "lora.yaml", `{iters: 40, grad_accumulation_steps: 2, batch_size: 9, mask_prompt: true,
lora_parameters: {rank: 4, scale: 10, dropout: 0.1, keys: [self_attn.q_proj]},
lr_schedule: {name: cosine_decay, warmup: 5, arguments: [1e-4, 15, 1e-6]}}`)
	for command, want := range map[string]map[string]string{
		"python -m mlx_lm lora -c lora.yaml --batch-size 2" + strings.TrimPrefix(mlxCommand, "mlx_lm.lora"): {
			"train.steps": "20", "train.batch": "4", "train.lr": "0.0001", "train.min_lr": "1e-06", "train.warmup": "5", "train.clip": "0",
			"train.lora.alpha": "40", "train.lora.targets": "[q_proj]", "train.freeze": "[layers.0-0]", "data.loss": "completion",
		},
		"torchrun --nproc_per_node 2 -m " + verlSFTCommand + "data.train_batch_size=4 engine=fsdp engine.strategy=fsdp2 model.lora_rank=2 " +
			"optim.warmup_style=cosine optim.lr_warmup_steps_ratio=0.25 optim.min_lr_ratio=0.1": {
			"train.steps": "12", "train.batch": "4", "train.warmup": "3", "train.min_lr": "0.0001", "train.lora.alpha": "16",
		},
	} {
		got, err := importCommand(t, command, initconfig.Options{})
		must(t, err)
		wantImport(t, got, want)
	}
	for command, want := range map[string]string{
		mlxCommand + "--fine-tune-type dora":           "--ignore fine_tune_type",
		mlxCommand + "--data data/chats --mask-prompt": "--ignore mask_prompt",
		"mlx_lm fuse":                      `command "fuse" is not imported`,
		verlSFTCommand + "engine=megatron": "--ignore engine",
		verlSFTCommand:                     "too few for one batch of 256",
	} {
		if _, err := importCommand(t, command, initconfig.Options{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: want %q, got: %v", command, want, err)
		}
	}
}
