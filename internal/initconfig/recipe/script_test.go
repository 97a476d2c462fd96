package recipe_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/initconfig/script"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// releases are the environments of each release of TRL, in the order of the import path. The last has the interpreter.
var releases = map[string][]string{
	"latest":  {"trl", "pixels", "model"},
	"0.22":    {"trl-0.22"},
	"0.12":    {"trl-0.12", "trl-0.22"},
	"unsloth": {"unsloth"},
}

// enterScripts is enterFixture with testdata's scripts, and with a release of TRL as python. It returns the path of first_step.py.
func enterScripts(t *testing.T, release string) string {
	environments := os.Getenv("GOFSDP_TRAINERS")
	if environments == "" {
		t.Skip("set GOFSDP_TRAINERS, or run make test-scripts")
	}
	names := releases[release]
	base := names[len(names)-1]
	var packages []string
	for _, name := range names[:len(names)-1] {
		found, _ := filepath.Glob(filepath.Join(environments, name, "lib/*/site-packages"))
		packages = append(packages, found...)
	}
	dir, err := os.Getwd()
	must(t, err)
	enterFixture(t)
	writeUnevenRows(t)
	if release == "0.12" { // its transformers reads no chat_template.jinja
		const file = "Qwen2.5-tiny/tokenizer_config.json"
		config, err := os.ReadFile(file)
		must(t, err)
		writeFile(t, file, `{"chat_template": `+toJSON(plainTemplate)+", "+string(config[1:]))
	}
	must(t, os.CopyFS(".", os.DirFS(filepath.Join(dir, "testdata/scripts"))))
	for name, value := range map[string]string{
		"PATH":       filepath.Join(environments, base, "bin") + ":" + os.Getenv("PATH"),
		"PYTHONPATH": strings.Join(packages, ":"), "HF_HUB_DISABLE_TELEMETRY": "1", "OMP_NUM_THREADS": "1",
		"UNSLOTH_DISABLE_STATISTICS": "1", "UNSLOTH_AUTO_INSTALL": "0", "UNSLOTH_CPU_BF16": "0", // for first_step.py
	} {
		t.Setenv(name, value)
	}
	if release == "0.12" { // its Qwen2 ignores head_dim
		run(t, exec.CommandContext(t.Context(), "python", "-c", `import transformers
config = transformers.AutoConfig.from_pretrained("Qwen2.5-tiny")
config.head_dim = config.hidden_size // config.num_attention_heads
transformers.set_seed(0)
transformers.AutoModelForCausalLM.from_config(config).save_pretrained("Qwen2.5-tiny")`))
	}
	return filepath.Join(dir, "../../../tools/recipes/first_step.py")
}

func importScript(t *testing.T, command string, ignore ...string) (imported, error) {
	t.Helper()
	return importCommand(t, command, initconfig.Options{Recipe: initconfig.RecipeOptions{Ignore: ignore, Output: t.Output()}})
}

// wantImport expects settings as KEY=VALUE, and lines of the report.
func wantImport(t *testing.T, got imported, settings map[string]string, report ...string) {
	t.Helper()
	for key, want := range settings {
		if got.value(key) != want {
			t.Errorf("%s is %s, want %s", key, got.value(key), want)
		}
	}
	for _, want := range report {
		if !strings.Contains(got.report, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
	if t.Failed() {
		t.Log(got.report, got.yaml)
	}
}

func writeAdapter(t *testing.T) {
	run(t, exec.CommandContext(t.Context(), "python", "-c", `import peft, transformers
model = transformers.AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny", dtype="float32")
peft.get_peft_model(model, peft.LoraConfig(r=2, target_modules="all-linear", init_lora_weights=False)).save_pretrained("adapter")
import json; config = json.load(open("adapter/adapter_config.json")) | {"init_lora_weights": True}
json.dump(config, open("adapter/adapter_config.json", "w"))`))
}

// Each script's first step has all of its rows, so that their order does not matter.
func TestScriptsMatchTheirTrainers(t *testing.T) {
	for _, c := range []struct{ release, command string }{
		{"latest", "sft.py --epochs 2"},
		{"latest", "labels.py"},
		{"latest", "dpo.py"},
		{"latest", "packed.py"},
		{"latest", "images.py"},
		{"latest", "image_rl.py"},
		{"unsloth", "unsloth_sft.py --explicit"},
		{"0.22", "sft.py --epochs 2.5"},
		{"0.22", "labels.py"},
		{"0.22", "dpo.py"},
		{"0.12", "sft.py --epochs 2"},
		{"0.12", "labels.py"},
		{"0.12", "dpo.py"},
	} {
		t.Run(c.release+" "+c.command, func(t *testing.T) {
			if c.release != "latest" || c.command != "labels.py" {
				testtier.Full(t)
			}
			recorder := enterScripts(t, c.release)
			if c.command == "packed.py" {
				writeAdapter(t)
			}
			cfg, err := importScript(t, "python "+c.command)
			must(t, err)
			wantImport(t, cfg, nil, "its later code, such as a second stage or an upload, did not run")
			verdict := twinAgrees
			if c.release == "unsloth" {
				verdict = "twin: not checked: Unsloth's kernels need a GPU"
			}
			wantImport(t, cfg, nil, verdict)
			run(t, exec.CommandContext(t.Context(), "python", append([]string{recorder, "step.json"}, splitWords(c.command)...)...))
			var want struct {
				Loss, Norm float64
				Steps      int
			}
			content, err := os.ReadFile("step.json")
			must(t, errors.Join(err, json.Unmarshal(content, &want)))
			got, steps := trainFirstStep(t, cfg)
			t.Logf("loss %.5f, norm %.5f and %d steps; the trainer has %+v", got.Loss, got.Norm, steps, want)
			if strings.Contains(cfg.report, "transformers 4.46 may sum them") {
				want.Norm /= 2 // dpo.py's micro-batches
			}
			tolerance := 1e-3
			if strings.Contains(cfg.report, "first token in the loss's divisor") {
				tolerance = 0.02 // a row has about 60 tokens
			}
			if !(math.Abs(got.Loss/want.Loss-1) < tolerance && math.Abs(got.Norm/want.Norm-1) < tolerance) || steps != want.Steps {
				t.Error("they differ")
			}
		})
	}
}

func TestScriptReportsPartialEpochsAndSkippedCommands(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	writeFile(t, "cells.ipynb", toJSON(object{"cells": []object{
		{"cell_type": "code", "source": "!pip install trl\n!head -9 all.jsonl > few.jsonl\nimport labels"},
	}}))
	got, err := importScript(t, "cells.ipynb 13")
	must(t, err)
	wantImport(t, got, nil, "steps: 6 in the recipe, 6 here", "the next epoch's rows fill it", "command at cells.ipynb[1]:2 did not run")
	if strings.Contains(got.report, "cells.ipynb[1]:1") {
		t.Error("the report names the line with pip")
	}
}

// wantNoSecret searches what init has written.
func wantNoSecret(t *testing.T, got imported) {
	t.Helper()
	all := got.yaml + got.report
	for _, dir := range []string{".", os.Getenv("HF_HOME")} {
		must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() && (dir != "." || strings.HasPrefix(path, "run-")) {
				content, _ := os.ReadFile(path)
				all += string(content)
			}
			return err
		}))
	}
	if strings.Contains(all, "planted") {
		t.Error("a file or the report has a credential")
	}
}

func TestScriptForGPUsGetsTheirJob(t *testing.T) {
	for _, release := range []string{"latest", "0.22"} {
		t.Run(release, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, release)
			writeFile(t, "adapter/adapter_model.safetensors", "an earlier result")
			got, err := importScript(t, "torchrun --nproc_per_node 2 gpu.py")
			must(t, err)
			wantImport(t, got, map[string]string{
				"train.lora.base": "nf4", "train.lora.rank": "4", "train.lora.alpha": "8", "train.lora.targets": "[all-linear]",
				"train.freeze": "[model.layers.0]", "train.batch": "4", "train.lr": "0.0003", "train.precision": "auto",
				"train.new_tokens": "[<sum>]", "data.chat_template": "run-template.jinja",
			}, "steps: 4 in the recipe, 4 here", "callbacks: Timer is not run", "which has weights and was kept",
				"the finally block at gpu.py:48 did not run")
			wantNoSecret(t, got)
			if _, err := os.Stat("uploaded"); err == nil {
				t.Error("the script's finally block ran")
			}
			_, err = os.Stat("adapter/adapter_model.safetensors")
			must(t, err)
		})
	}
}

func TestScriptWithFlashAttentionKeepsPackedRowsApart(t *testing.T) {
	for _, release := range []string{"latest", "0.22"} {
		t.Run(release, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, release)
			_, err := importScript(t, "python flash.py")
			must(t, err)
			rows, err := os.ReadFile("run-rows/train.jsonl")
			must(t, err)
			files, _ := filepath.Glob("run-rows/*")
			if count := strings.Count(string(rows), "\n"); count != 14 || len(files) != 1 {
				t.Errorf("got %d rows and the files %q, want 14 and only train.jsonl", count, files)
			}
		})
	}
}

// wantRefusals expects the keys in a script's comments at their lines, and that nothing is written.
func wantRefusals(t *testing.T, file string) (keys []string, refusal error) {
	t.Helper()
	source, err := os.ReadFile(file)
	must(t, err)
	weights, err := os.ReadFile("Qwen2.5-tiny/model.safetensors")
	must(t, err)
	_, refusal = importScript(t, "python "+file)
	var got, want []string
	for _, match := range regexp.MustCompile(`(?m)^  (\S+:\d+: \w+):`).FindAllStringSubmatch(fmt.Sprint(refusal), -1) {
		got = append(got, match[1])
	}
	for n, line := range strings.Split(string(source), "\n") {
		if _, comment, ok := strings.Cut(line, "  # "); ok && !strings.Contains(comment, ":") {
			for key := range strings.SplitSeq(comment, ", ") {
				want, keys = append(want, fmt.Sprintf("%s:%d: %s", file, n+1, key)), append(keys, key)
			}
		}
	}
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(slices.Compact(got), want) {
		t.Errorf("want refusals at %q, got: %v", want, refusal)
	}
	after, err := os.ReadFile("Qwen2.5-tiny/model.safetensors")
	if written, _ := filepath.Glob("run*"); err != nil || !slices.Equal(after, weights) || written != nil {
		t.Errorf("the weights have changed, or init wrote %q: %v", written, err)
	}
	return keys, refusal
}

func TestScriptRefusalsNameTheirLines(t *testing.T) {
	enterScripts(t, "latest")
	keys, refusal := wantRefusals(t, "refused.py")
	for _, change := range []string{"class of model.layers.0.mlp.act_fn", "variance_epsilon of model.norm"} {
		if !strings.Contains(fmt.Sprint(refusal), change) {
			t.Errorf("the refusals lack the %s", change)
		}
	}
	t.Run("ignored", func(t *testing.T) {
		testtier.Full(t)
		accepted, err := importScript(t, "python refused.py", keys...)
		must(t, err)
		wantImport(t, accepted, map[string]string{"train.lora.targets": "[v_proj]"}, "ignored: _get_train_sampler, callbacks,")
	})
}

func TestScriptChangesToAdaptersAreCarriedOrRefused(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	got, err := importScript(t, "python lora_changes.py")
	must(t, err)
	wantImport(t, got, map[string]string{"train.lora.rank": "4", "train.lora.alpha": "32", "train.lora.dropout": "0.25"})
}

// The import would refuse a reference other than the model with its loaded adapter.
func TestScriptWithPeftModel(t *testing.T) {
	for _, objective := range []string{"sft", "dpo", "grpo"} {
		for adapter, want := range map[string]map[string]string{
			"fresh":  {"model": "./Qwen2.5-tiny", "train.lora.rank": "4"},
			"loaded": {"model": "./adapter", "train.lora.base_model": "./Qwen2.5-tiny"},
		} {
			t.Run(objective+" "+adapter, func(t *testing.T) {
				if objective != "dpo" || adapter != "fresh" {
					testtier.Full(t)
				}
				enterScripts(t, "latest")
				if adapter == "loaded" {
					writeAdapter(t)
				}
				got, err := importScript(t, "python peft_model.py "+objective+" "+adapter)
				must(t, err)
				want["train.objective"] = objective
				wantImport(t, got, want, ": checked; ")
			})
		}
	}
}

// transformers wraps attention with the package kernels, which a project's module of that name must not pass for.
func TestScriptWithOwnKernelsModuleIsRefused(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "0.22")
	writeFile(t, "kernels.py", "def forward(self, x):\n    return x\n")
	writeFile(t, "patched.py", `import kernels
from transformers.models.qwen2.modeling_qwen2 import Qwen2MLP
Qwen2MLP.forward = kernels.forward
import dpo`)
	if _, err := importScript(t, "python patched.py"); !strings.Contains(fmt.Sprint(err), "kernels.py:1: forward") {
		t.Errorf("want a refusal of forward, got: %v", err)
	}
}

// A worker that is not a fork would run the script's top level again.
func TestScriptWorkersAreForks(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs python3 on Linux")
	}
	t.Chdir(t.TempDir())
	writeFile(t, "workers.py", `import multiprocessing
print("top level", flush=True)
if __name__ == "__main__":
    assert multiprocessing.get_start_method(allow_none=True) is None
    worker = multiprocessing.Process(target=print, args=["worker"])
    worker.start()
    worker.join()`)
	var output strings.Builder
	_, err := importCommand(t, "python3 workers.py", initconfig.Options{Recipe: initconfig.RecipeOptions{Output: &output}})
	if strings.Count(output.String(), "top level\n") != 1 || !strings.Contains(output.String(), "worker\n") {
		t.Errorf("got the error %v and the output %q, want one top level and the worker", err, &output)
	}
}

// The writer of rewards needs no trainer, so make test-python also runs this on the newest Python.
func TestScriptRewardsWithNewSyntax(t *testing.T) {
	if exec.Command("python3", "-c", "import annotationlib").Run() != nil {
		t.Skip("needs Python 3.14 as python3")
	}
	dir := t.TempDir()
	if err := script.WritePackage(dir); err != nil {
		t.Fatal(err)
	}
	output, err := exec.CommandContext(t.Context(), "python3", "-B", "testdata/new_syntax.py", dir).CombinedOutput()
	if string(output) != "[6.0]\n" {
		t.Errorf("got the error %v and the output %s, want the score 6", err, output)
	}
}

func TestScriptRewardsScoreAsTheOriginals(t *testing.T) {
	for _, release := range []string{"latest", "0.22"} {
		t.Run(release, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, release)
			t.Setenv("JUDGE_API_KEY", "planted-key-0123")
			got, err := importScript(t, "accelerate launch --num_processes 2 grpo.py --limit 7")
			must(t, err)
			wantImport(t, got, map[string]string{"train.grpo.prompts_per_step": "1", "train.grpo.num_generations": "4"},
				"steps: 42 in the recipe, 42 here", "they read JUDGE_API_KEY from the environment")
			wantNoSecret(t, got)
			want := run(t, exec.CommandContext(t.Context(), "python", "grpo.py", "--limit", "7", "--scores"))
			names := strings.ReplaceAll(strings.Join(got.Train.GRPO.Rewards, ", "), "run-rewards.py:", "")
			written, err := os.ReadFile("run-rewards.py")
			must(t, err)
			program := fmt.Sprintf("%s\nimport helpers as h, json\nprint(json.dumps(h.scores([%s])))", written, names)
			if scores := run(t, exec.CommandContext(t.Context(), "python", "-c", program)); !slices.Equal(scores, want) {
				t.Errorf("the scores are %s, and the script's %s; the file:\n%s", scores, want, written)
			}
		})
	}
}

func TestScriptWithUnslothGetsItsJobForGPUs(t *testing.T) {
	for command, want := range map[string]map[string]string{
		"python unsloth_sft.py": {
			"model": "./Qwen2.5-tiny", "train.lora.base": "nf4", "train.lora.rank": "4", "train.lora.alpha": "16",
			"train.unfreeze": "[lm_head]", "train.batch": "8", "train.lr": "5e-05", "train.warmup_ratio": "0.1",
			"train.optimizer.weight_decay": "0.001", "train.seed": "3407", "data.chat_template": "run-template.jinja",
		},
		"torchrun --nproc_per_node 2 unsloth_images.py": {
			"train.lora.base": "full", "train.lora.targets": "[k_proj o_proj q_proj v_proj]", "train.vision.train": "false",
			"train.batch": "16", "data.images.column": "images",
		},
		"python unsloth_rl.py": {
			"train.lora.base": "nf4", "train.grpo.prompts_per_step": "2", "train.grpo.epsilon_high": "0.28",
			"train.grpo.mask_truncated_completions": "true",
		},
		"CUDA_VISIBLE_DEVICES=0,1 python unsloth_rl.py --dpo": {"train.objective": "dpo", "train.batch": "8", "train.lr": "5e-05"},
	} {
		t.Run(command, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, "unsloth")
			must(t, os.CopyFS("Qwen2.5-tiny-bnb-4bit", os.DirFS("Qwen2.5-tiny")))
			config, err := os.ReadFile("Qwen2.5-tiny/config.json")
			must(t, err)
			const quantized = `{"quantization_config": {"quant_method": "bitsandbytes", "load_in_4bit": true, "bnb_4bit_quant_type": "nf4",
				"llm_int8_skip_modules": ["lm_head", "model.layers.0.mlp"]}, ` // Unsloth extends that list
			writeFile(t, "Qwen2.5-tiny-bnb-4bit/config.json", quantized+string(config[1:]))
			got, err := importScript(t, command)
			must(t, err)
			wantImport(t, got, want, "unsloth 20")
		})
	}
	t.Run("refusals", func(t *testing.T) {
		testtier.Full(t)
		enterScripts(t, "unsloth")
		_, _ = wantRefusals(t, "unsloth_refused.py")
	})
}

// writeTiedModelWithoutPad changes Qwen2.5-tiny, so that Unsloth finds no token to pad with.
func writeTiedModelWithoutPad(t *testing.T) {
	rename := strings.NewReplacer("endoftext", "end", `"model_type"`, `"tie_word_embeddings": true, "model_type"`)
	for _, file := range []string{"Qwen2.5-tiny/config.json", "Qwen2.5-tiny/tokenizer.json"} {
		content, err := os.ReadFile(file)
		must(t, err)
		writeFile(t, file, rename.Replace(string(content)))
	}
	writeFile(t, "Qwen2.5-tiny/tokenizer_config.json", `{"eos_token": "<|im_end|>", "pad_token": null, "unk_token": null}`)
}

func TestScriptWithUnslothGetsItsNewTokens(t *testing.T) {
	for flag, want := range map[string]string{"": "[]", "--add": "[<｜PAD▁TOKEN｜> <sum> </sum>]"} {
		t.Run(flag, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, "unsloth")
			writeTiedModelWithoutPad(t)
			got, err := importScript(t, "python unsloth_tokens.py "+flag)
			must(t, err)
			wantImport(t, got, map[string]string{"train.new_tokens": want}, "the embedding and the head stay tied")
			if strings.Contains(got.report, "Unsloth's pad token") != (flag != "") {
				t.Errorf("the report must name Unsloth's pad token only if it is kept:\n%s", got.report)
			}
		})
	}
}

func TestScriptWithImagesTrainsGRPO(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	got, err := importScript(t, "python image_rl.py --grpo")
	must(t, err)
	wantImport(t, got, map[string]string{"data.images.root": "run-rows/images", "train.grpo.prompts_per_step": "2"}, "prompts: checked")
	if strings.Contains(got.report, "held-out") {
		t.Errorf("the script has no held-out rows:\n%s", got.report)
	}
	if _, steps := trainFirstStep(t, got); steps != 6 {
		t.Errorf("got %d steps, want 6", steps)
	}
}

func TestScriptThatTrainsImageTokensIsRefused(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	if _, err := importScript(t, "python images.py --all-labels"); !strings.Contains(fmt.Sprint(err), "--ignore image_tokens") {
		t.Errorf("want a refusal of image_tokens, got: %v", err)
	}
}

func TestScriptMustNotWriteRepliesOrCredentials(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	_, refusal := wantRefusals(t, "leaks.py")
	for _, name := range []string{"HEADERS", "JUDGE"} {
		if text := fmt.Sprint(refusal); !strings.Contains(text, name+" holds a credential") || strings.Contains(text, "planted") {
			t.Errorf("want the name %s without its value, got: %s", name, text)
		}
	}
}

// These scripts need no library, because none reaches a trainer.
func TestScriptsThatSaveNoJob(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	t.Chdir(t.TempDir())
	writeFile(t, "project/train.py", "import os, sys, sibling\nprint(__name__, sys.argv[1:], os.environ.get('WORLD_SIZE'), os.environ['A'])\n")
	writeFile(t, "project/sibling.py", "")
	writeFile(t, "sibling.py", "")
	writeFile(t, "raises.py", "\nraise KeyError('rate')\n")
	writeFile(t, "exits.py", "raise SystemExit(3)\n")
	writeFile(t, "starts.py", "import os\nos.system('echo harmless')\nos.system('cd project && sbatch train.slurm')\n")
	writeFile(t, "cells.ipynb", toJSON(object{"cells": []object{
		{"cell_type": "code", "source": []string{"%%capture\n", "if True:\n", "    !touch shell \\\n", "      line\n", "%env A=b\n"}},
		{"cell_type": "code", "source": "%%writefile written.py\nprint('from a cell')"},
		{"cell_type": "code", "source": "import written"},
		{"cell_type": "markdown", "source": "# Train"},
		{"cell_type": "code", "source": "%%bash\ntouch shell"},
		{"cell_type": "code", "source": "try:\n    import kaggle_secrets\nexcept ImportError:\n    print('laptop')"},
		{"cell_type": "code", "source": "from google.colab import drive, userdata\ndrive.mount('/content/drive')"},
		{"cell_type": "code", "source": "print(userdata.get('A'), 7\n% 4)\n1 / 0"},
	}}))
	const noTrainer = "it ended without calling a Trainer's train()\nit ran on python 3."
	for command, want := range map[string][2]string{
		"A=b python3 -u project/train.py --lr 1":                   {noTrainer, "__main__ ['--lr', '1'] None b"},
		"A=b python3 -m project.train -m":                          {noTrainer, "__main__ ['-m'] None b"},
		"A=b torchrun --nproc-per-node 4 -m project.train":         {noTrainer, "__main__ [] 4 b"},
		"A=b accelerate launch --num_processes 2 project/train.py": {noTrainer, "__main__ [] 2 b"},
		"accelerate launch project/train.py":                       {"add --recipe-gpus N"},
		"python3 raises.py":                                        {"it raised KeyError", `raises.py", line 2`},
		"A=b deepspeed --num_gpus 2 project/train.py --lr 1":       {noTrainer, "__main__ ['--local_rank=0', '--lr', '1'] 2 b"},
		"exits.py":          {"it exited with 3"},
		"python3 starts.py": {"starts.py:3: subprocess: the script starts sbatch", "harmless"},
		"cells.ipynb":       {"it raised ZeroDivisionError", "from a cell\nlaptop\nb 3\n"},
	} {
		var output strings.Builder
		_, err := importCommand(t, command, initconfig.Options{Recipe: initconfig.RecipeOptions{Output: &output}})
		if !strings.Contains(fmt.Sprint(err), want[0]) || !strings.Contains(output.String(), want[1]) {
			t.Errorf("%s: got the error %v and the output %q, want %q", command, err, &output, want)
		}
	}
	written, _ := filepath.Glob("run*")
	if _, err := os.Stat("shell"); err == nil || written != nil {
		t.Errorf("a shell line ran, or init wrote %q", written)
	}
}
