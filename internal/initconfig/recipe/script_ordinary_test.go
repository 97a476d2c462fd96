package recipe_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestScriptWithNewEndTokenStopsThere(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	var log strings.Builder
	o := initconfig.Options{File: "run.yaml", Recipe: initconfig.RecipeOptions{Command: []string{"python", "end_token.py"}, Output: t.Output()}}
	c, err := initconfig.New(t.Context(), o, func(format string, _ ...any) { log.WriteString(format) })
	must(t, err)
	defer c.Close()
	must(t, c.WriteNextSteps(&log, ""))
	_, stops, _ := strings.Cut(string(c.YAML()), " stop_tokens:")
	if !strings.Contains(stops[:min(len(stops), 80)], "<|done|>") || !strings.Contains(log.String(), twinAgrees) ||
		strings.Contains(log.String(), "learn to stop") {
		t.Errorf("want the stop token <|done|>, a checked twin and no warning, got:\n%s\n%s", c.YAML(), &log)
	}
}

func TestScriptWithAdaptersOnExperts(t *testing.T) {
	for _, release := range []string{"latest", "0.22"} {
		t.Run(release, func(t *testing.T) {
			testtier.Full(t)
			enterScripts(t, release)
			must(t, hubmodel.WriteExperts("moe", "qwen3_moe"))
			config, err := os.ReadFile("moe/config.json")
			must(t, err)
			writeFile(t, "moe/config.json", `{"architectures": ["Qwen3MoeForCausalLM"], `+string(config[1:]))
			got, err := importScript(t, "python experts.py")
			must(t, err)
			wantImport(t, got, map[string]string{
				"train.lora.targets": "[experts.down_proj experts.gate_up_proj k_proj o_proj q_proj v_proj]",
				"train.lora.rank":    "8", "train.lora.alpha": "16", "train.freeze": "[]",
			}, "experts share the rank")
			trainFirstStep(t, got)
		})
	}
}

func TestScriptWithTRLsCollatorForImages(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	got, err := importScript(t, "python image_chats.py")
	must(t, err)
	wantImport(t, got, nil, "image tokens are not trained", twinAgrees)
}

func TestScriptWithTRLsRewardAndTheProcessorsTemplate(t *testing.T) {
	testtier.Full(t)
	enterScripts(t, "latest")
	got, err := importScript(t, "python trl_reward.py")
	must(t, err)
	wantImport(t, got, map[string]string{"data.chat_template": "run-template.jinja"}, "prompts: checked")
	rewards, err := os.ReadFile("run-rewards.py")
	must(t, err)
	program := string(rewards) + "\nprint(soft_overlong_punishment_reward([[1] * 4, [1] * 6]))"
	if scores := string(run(t, exec.CommandContext(t.Context(), "python", "-c", program))); scores != "[0.0, -0.5]\n" {
		t.Errorf("the scores are %s, want 0 and -0.5", scores)
	}
}

// A module in the working directory stands in for the package.
func TestScriptOfAxolotlRunsItsTrainingModule(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	t.Chdir(t.TempDir())
	writeFile(t, "axolotl/__init__.py", "")
	writeFile(t, "axolotl/cli/train.py", "import os, sys\nprint(sys.argv[1:], os.environ['WORLD_SIZE'], os.environ['AXOLOTL_DO_NOT_TRACK'])\n")
	writeFile(t, "bin/axolotl", "#!/usr/bin/env python3\n")
	must(t, os.Chmod("bin/axolotl", 0o755))
	var output strings.Builder
	o := initconfig.Options{Recipe: initconfig.RecipeOptions{GPUs: 2, Output: &output}}
	for command, want := range map[string]string{
		"bin/axolotl train job.yml --num-epochs 2": "it ended without calling a Trainer's train()",
		"bin/axolotl train job.yml --cloud=x.yml":  "imports only one local job",
		"bin/axolotl merge-lora job.yml":           "imports only one local job",
		"missing/axolotl train job.yml":            "is not installed here",
	} {
		_, err := importCommand(t, command, o)
		wantError(t, err, want)
	}
	if want := "['job.yml', '--num-epochs', '2'] 2 1\n"; output.String() != want {
		t.Errorf("got the output %q, want %q", &output, want)
	}
}
