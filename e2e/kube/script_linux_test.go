package kube

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const scriptHome = "cd ~/script\n"

// deployScript imports a TRL script for the model ./policy in a new ~/script, and trains it on pods that have no TRL.
func (s *suite) deployScript(t *testing.T, source string) (log string) {
	testtier.Full(t)
	s.run(t, "rm -rf ~/script")
	check(t, hubmodel.WriteForGPU(s.laptop.Path("/root/script/policy"), "qwen2"))
	writeFile(t, s.laptop.Path("/root/script/train.py"), source)
	binary, err := filepath.Abs("../../bin/gofsdp-sim")
	check(t, err)
	importer := exec.Command(binary, "init", "script.yaml", "--", os.Getenv("GOFSDP_PYTHON"), "train.py") // the laptop has no PyTorch
	importer.Dir = s.laptop.Path("/root/script")
	importer.Env = append(os.Environ(), "HF_HUB_OFFLINE=1", "HF_HUB_DISABLE_TELEMETRY=1", "PYTHONPATH="+os.Getenv("GOFSDP_TRL"))
	if output, err := importer.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	log = s.start(t, scriptHome+"gofsdp deploy run script.yaml"+smallRun).wait(t, 0)
	s.awaitNoPods(t, "gofsdp-script")
	return log
}

// sftScript trains the token ids that the script's collator made.
func (s *suite) sftScript(t *testing.T) {
	log := s.deployScript(t, `from datasets import Dataset
from transformers import AutoModelForCausalLM
from trl import SFTConfig, SFTTrainer
rows = Dataset.from_list([
    {"prompt": [{"role": "user", "content": f"{n}?"}], "completion": [{"role": "assistant", "content": "Yes"}]} for n in range(32)])
config = SFTConfig("out", per_device_train_batch_size=8, num_train_epochs=1, learning_rate=1e-3)
model = AutoModelForCausalLM.from_pretrained("./policy")
SFTTrainer(model, config, train_dataset=rows, eval_dataset=rows.select(range(4))).train()`)
	expect(t, log, `(?s)created RayJob.*step 4/4 +loss.*deleted RayJob`)
	expect(t, s.run(t, scriptHome+"head -1 script-rows/train*; ls runs/*/model runs/*/serving.md"), `"input_ids"`, `model\.safetensors`)
}

// grpoScript has rewards that are the script's own functions.
func (s *suite) grpoScript(t *testing.T) {
	log := s.deployScript(t, `import re
from datasets import Dataset
from transformers import AutoModelForCausalLM
from trl import GRPOConfig, GRPOTrainer
LETTER = re.compile("[a-z]")
def letters(completions, **kwargs):
    return [float(len(LETTER.findall(c[0]["content"]))) for c in completions]
def constant(value):
    def bonus(completions, level, **kwargs):
        return [value * n for n in level]
    return bonus
rows = Dataset.from_list([{"prompt": [{"role": "user", "content": f"{n}?"}], "level": 3} for n in range(16)])
config = GRPOConfig("out", per_device_train_batch_size=8, num_generations=4, max_completion_length=4, max_steps=4)
GRPOTrainer(AutoModelForCausalLM.from_pretrained("./policy"), [letters, constant(0.25)], config, rows).train()`)
	expect(t, log, `(?s)created RayJob.*step 4/4 +reward.*deleted RayJob`)
	expect(t, s.run(t, scriptHome+"cat runs/*/progress.csv"), `rewards/letters/mean`, `(?s)rewards/bonus/mean.*,0\.75\b`)
}
