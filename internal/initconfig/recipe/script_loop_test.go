package recipe_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const twinAgrees = "twin: checked; on a narrow model, 2 steps agree"

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("want an error with %q, got: %v", part, err)
		}
	}
}

func TestScriptWithOwnOptimizerAndReportingCallbacks(t *testing.T) {
	enterScripts(t, "latest")
	var output strings.Builder
	got, err := importCommand(t, "python own_optimizer.py", initconfig.Options{Recipe: initconfig.RecipeOptions{Output: &output}})
	must(t, err)
	wantImport(t, got, map[string]string{
		"train.lr": "0.0002", "train.schedule": "cosine", "train.warmup": "2", "train.optimizer.beta1": "0.8",
		"train.optimizer.beta2": "0.9", "train.optimizer.weight_decay": "0.05", "train.batch": "1", "train.epochs": "3",
	}, "steps: 9 in the recipe, 9 here", twinAgrees, "Reporter is not run", "it joins items", "norms and biases get no weight decay")
	for _, name := range []string{"notified", "saved"} {
		if _, err := os.Stat(name); err == nil {
			t.Errorf("a callback has left %s", name)
		}
	}
	if strings.Contains(output.String(), "invented") {
		t.Errorf("a callback has printed a stand-in loss:\n%s", &output)
	}
}

func TestScriptSubclassKeepsOptimAndTheSamplersLastBatch(t *testing.T) {
	enterScripts(t, "latest")
	got, err := importScript(t, "python subclass.py adamw_bnb_8bit", "get_train_dataloader")
	must(t, err)
	wantImport(t, got, nil, "AdamW's states are f32")
	rows, err := os.ReadFile("run-rows/train.jsonl")
	must(t, err)
	if n := strings.Count(string(rows), "\n"); n != 5 {
		t.Errorf("got %d rows, want all 5", n)
	}
	t.Run("adafactor", func(t *testing.T) {
		testtier.Full(t)
		_, err := importScript(t, "python subclass.py adafactor", "get_train_dataloader")
		wantError(t, err, `"adafactor" is not supported`)
	})
}

func TestScriptCallbacksThatChangeTrainingAreRefused(t *testing.T) {
	enterScripts(t, "latest")
	_, refusal := wantRefusals(t, "callbacks.py")
	wantError(t, refusal, "Unfreezer unfreezes model.layers.0.", "after 3 steps", "Cooler changes the optimizer",
		"RowMask changes the gradients")
	t.Run("ignored", func(t *testing.T) {
		testtier.Full(t)
		got, err := importScript(t, "python callbacks.py", "callbacks")
		must(t, err)
		wantImport(t, got, map[string]string{"train.batch": "7", "train.freeze": "[model.layers.0]"}, "steps: 6 in the recipe, 6 here", twinAgrees)
	})
}

func TestScriptStepsWithOtherRowsAreRefused(t *testing.T) {
	for mode, want := range map[string]string{
		"curriculum": "data_collator: step 3 trains a row with other tokens than the first pass gave it",
		"filter":     "data_collator: the trainer's step 3 has 1 row with 7 trained tokens, and each of the run's has 4 rows",
	} {
		t.Run(mode, func(t *testing.T) {
			if mode != "curriculum" {
				testtier.Full(t)
			}
			enterScripts(t, "latest")
			_, err := importScript(t, "python by_step.py "+mode)
			wantError(t, err, want, "--ignore data_collator")
		})
	}
}

// transformers 4.47 to 4.51 can read too few micro-batches for an epoch's last step, whose gradients then join the next one's.
func TestScriptStepThatSpansEpochsIsNamed(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	install(t, "older", `import transformers
read = transformers.Trainer.get_batch_samples
class Unfinished(list):
    def __len__(self): return 3
def get_batch_samples(self, batches, count, device):
    samples, tokens = read(self, batches, min(count, 2) if count == 3 else count, device)
    return Unfinished(samples) if count == 3 else samples, tokens
transformers.Trainer.get_batch_samples = get_batch_samples`)
	writeFile(t, "train.py", `import older, transformers as t
rows = [{"input_ids": [i, 50, 259], "labels": [i, 50, 259]} for i in range(20, 34)]
arguments = t.TrainingArguments("out", per_device_train_batch_size=2, gradient_accumulation_steps=4, report_to="none")
t.Trainer(t.AutoModelForCausalLM.from_pretrained("Qwen2.5-tiny"), arguments, train_dataset=rows).train()`)
	got, err := importScript(t, "python train.py")
	must(t, err)
	wantImport(t, got, map[string]string{"train.batch": "8"}, "adds an epoch's last micro-batches to the next step")
}

func TestScriptKeepsTheLengthOfItsPacks(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	config, err := os.ReadFile("Qwen2.5-tiny/config.json")
	must(t, err)
	writeFile(t, "Qwen2.5-tiny/config.json", strings.Replace(string(config), "512", "2048", 1)) // the positions
	got, err := importScript(t, "python packs.py")
	must(t, err)
	wantImport(t, got, map[string]string{"data.sequence_length": "1600", "train.batch": "1"}, twinAgrees)
}

func TestScriptWithTwoRatesIsRefused(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	_, err := importScript(t, "python packs.py --lora-plus")
	wantError(t, err, "lora_B.default.weight has the rate 0.0016 at step 1, and in the run 0.0001", "--ignore optimizers")
}

func TestScriptThatPatchesSamplingIsRefused(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	keys, _ := wantRefusals(t, "patched_rl.py")
	_, err := importScript(t, "python patched_rl.py", keys...)
	wantError(t, err, `prompt_ids: in row 1, the trainer's prompt goes on with "<think>`, "--ignore prompt_ids")
}

// install makes a module pass for an installed package.
func install(t *testing.T, name, source string) {
	dir := filepath.Join(t.TempDir(), "site-packages")
	writeFile(t, filepath.Join(dir, name+".py"), source)
	t.Setenv("PYTHONPATH", os.Getenv("PYTHONPATH")+":"+dir)
}

func TestScriptWithPatchesOfPackagesIsCheckedByTheTwin(t *testing.T) {
	const (
		mlp = `from transformers.models.qwen2.modeling_qwen2 import Qwen2MLP
Qwen2MLP.forward = lambda self, x: self.down_proj(self.act_fn(self.gate_proj(x)) * self.up_proj(x)) * `
		loss = `from trl import DPOTrainer
compute = DPOTrainer.compute_loss
def compute_loss(self, *args, **options):
    self.beta = `
	)
	for name, c := range map[string]struct{ patch, script, refusal string }{
		"equal layer":  {mlp + "1.0", "labels", ""},
		"scaled layer": {mlp + "1.01", "labels", "twin: on a narrow model, step 1's loss differs"},
		"other beta":   {loss + "0.6\n    return compute(self, *args, **options)\nDPOTrainer.compute_loss = compute_loss", "dpo", "step 2's loss differs"},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "scaled layer" {
				testtier.Full(t)
			}
			enterScripts(t, "latest")
			install(t, "faster", c.patch)
			writeFile(t, "patched.py", "import faster\nimport "+c.script)
			got, err := importScript(t, "python patched.py")
			if c.refusal != "" {
				wantError(t, err, c.refusal, "--ignore twin")
				return
			}
			must(t, err)
			wantImport(t, got, nil, twinAgrees)
		})
	}
}

// Qwen2-VL in transformers 4.54 has such a loss.
func TestScriptWhoseLossIgnoresTheTokenCount(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	install(t, "older", `from transformers.loss.loss_utils import LOSS_MAPPING, ForCausalLMLoss
LOSS_MAPPING["ForCausalLM"] = lambda logits, labels, vocab_size, **_: ForCausalLMLoss(logits, labels, vocab_size)`)
	writeFile(t, "patched.py", "import older\nimport labels")
	got, err := importScript(t, "python patched.py")
	must(t, err)
	wantImport(t, got, map[string]string{"train.loss_mean": "examples"}, twinAgrees, "its loss and gradient are 14 times the run's")
}

func TestScriptWithPatchesThatNoTwinSeesIsRefused(t *testing.T) {
	for name, c := range map[string]struct{ patch, script, refusal string }{
		"sampler": {`import torch, transformers
transformers.Trainer._get_train_sampler = lambda *_: torch.utils.data.WeightedRandomSampler([1, 9] * 7, 14)`, "labels", "--ignore sampler"},
		"loss of GRPO": {"import trl\ntrl.GRPOTrainer._compute_loss = lambda *_: 0", "trl_reward", "--ignore _compute_loss"},
	} {
		t.Run(name, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, "latest")
			install(t, "faster", c.patch)
			writeFile(t, "patched.py", "import faster\nimport "+c.script)
			_, err := importScript(t, "python patched.py")
			wantError(t, err, c.refusal)
		})
	}
}

func TestScriptThatTrainsPaddingLosesItIfIgnored(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	_, err := importScript(t, "python padding.py", "padding")
	must(t, err)
	rows, err := os.ReadFile("run-rows/train.jsonl")
	must(t, err)
	want := `{"input_ids":[40,41,42],"labels":[-100,41,42]}` + "\n" + `{"input_ids":[40,41,42,43],"labels":[-100,41,42,43]}` + "\n"
	if !strings.HasPrefix(string(rows), want) {
		t.Errorf("the rows are\n%swant them to start with\n%s", rows, want)
	}
}
