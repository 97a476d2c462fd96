package recipe_test

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/model"
)

// advisedSettings returns the values of the --set flags in the refusal of a command, which must name key.
func advisedSettings(t *testing.T, command, key string) (o initconfig.Options) {
	t.Helper()
	o = onGPUs(1)
	_, err := importCommand(t, command, o)
	for _, match := range regexp.MustCompile(`--set (\S+)`).FindAllStringSubmatch(fmt.Sprint(err), -1) {
		o.Set = append(o.Set, match[1])
	}
	if o.Set == nil || !strings.Contains(fmt.Sprint(err), "  "+key+": ") {
		t.Fatalf("%s: got %v, want a refusal of %s with --set", command, err, key)
	}
	return o
}

func TestLongWarmupKeepsRates(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const optim = " actor_rollout_ref.actor.optim."
	for _, c := range []struct {
		command, key string
		warmup       float64
	}{
		{factory + "--learning_rate 1e-4 --warmup_steps 500", "warmup_steps", 500},
		{swift + "--learning_rate 1e-4 --warmup_steps 20 --max_steps 5", "warmup_steps", 20},
		{verl + "trainer.total_epochs=1" + optim + "lr=1e-4" + optim + "lr_warmup_steps=10", optim[1:] + "lr_warmup_steps", 20},
	} {
		s := expect(t, c.command, onGPUs(1), "", c.key+": the run of ").Train
		for step := range max(s.Warmup, 1) {
			if got, want := s.Rate(step, s.Warmup), 1e-4*float64(step+1)/c.warmup; math.Abs(got-want) > 1e-5*want {
				t.Errorf("%s: step %d has the rate %g, want %g", c.command, step, got, want)
			}
		}
	}
}

func TestAdviceForEstimatorIsAccepted(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "rloo.py", "def rloo(rewards, **_):\n    return [r - (sum(rewards) - r) / (len(rewards) - 1) for r in rewards]\n")
	const command = verl + "algorithm.adv_estimator=rloo"
	o := advisedSettings(t, command, "algorithm.adv_estimator")
	o.Set[0] = strings.Replace(o.Set[0], "FILE.py:FUNCTION", "rloo.py:rloo", 1)
	for _, o.Recipe.Ignore = range [][]string{nil, {"algorithm.adv_estimator"}} {
		expect(t, command, o, "train.grpo.advantages=rloo.py:rloo", `takes the place of "rloo"`)
	}
}

func TestAdviceForRegisteredDatasetIsAccepted(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const command = "swift sft --model Qwen2.5-tiny --custom_register_path dataset.py --dataset mine"
	o := onGPUs(1)
	expectRefusal(t, command, o, "custom_register_path: ", "pass it with --data")
	o.Data = []string{"data/alpaca.jsonl"}
	for _, o.Recipe.Ignore = range [][]string{nil, {"custom_register_path"}} {
		expect(t, command, o, "", "differs: custom_register_path: it is not read")
	}
}

func TestValidationSetsShareImageFolder(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	dir, err := os.Getwd()
	must(t, err)
	for _, name := range []string{"a", "ab"} {
		image := filepath.Join(dir, "held", name, "0.png")
		writeFile(t, image, string(hubmodel.PNG(32, 32, 0)))
		writeRows(t, name+".jsonl", func(i int) object {
			return object{"images": []string{image}, "query": fmt.Sprint("<image>", name, i), "response": "So"}
		})
	}
	const command = "swift sft --model Qwen3-VL-tiny --dataset data/images.jsonl --val_dataset "
	expect(t, command+"a.jsonl ab.jsonl", onGPUs(1), "data.images.root="+filepath.Join(dir, "held"))

	const mixed = command + "a.jsonl data/sharegpt.jsonl"
	expect(t, mixed, advisedSettings(t, mixed, "val_dataset"), "data.validation=[a.jsonl]")
}

func TestSkippedChatsAreNamed(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const line = "data.bad_rows is skip, so any row of any dataset"
	expect(t, factory+"--dataset alpaca,tagged", onGPUs(1), "data.bad_rows=skip", line)
	if got := expect(t, factory+"--dataset alpaca,sharegpt", onGPUs(1), ""); got.Data.BadRows == "skip" || strings.Contains(got.report, line) {
		t.Errorf("chats that alternate gave bad_rows: %s and\n%s", got.Data.BadRows, got.report)
	}
}

func TestAdviceForMultiTurnKeepsLimit(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "tools.py", "def add(a: int) -> int:\n    \"\"\"Adds one.\n\n    Args:\n        a: A number.\n    \"\"\"\n    return a + 1\n")
	const turns = " actor_rollout_ref.rollout.multi_turn."
	const command = verl + turns + "enable=True" + turns + "max_assistant_turns=2" + turns + "max_tool_response_length=64"
	o := onGPUs(1)
	expectRefusal(t, command, o, "multi_turn.enable: ", "--tool")
	o.Tools = []string{"tools.py:add"}
	writeFile(t, "Qwen2.5-tiny/chat_template.jinja", toolTemplate)
	got := expect(t, command, o, "train.grpo.max_tool_calling_iterations=1", "max_tool_response_length: a tool's result is not cut")
	if _, unused, _ := strings.Cut(got.report, "no effect: "); strings.Contains(unused, "multi_turn") {
		t.Errorf("no effect: %s", unused)
	}
}

func TestIgnoredGroupSizeSamplesEachPromptOnce(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const command = "trl grpo --model_name_or_path Qwen2.5-tiny --dataset_name data/prompts --reward_funcs scores.brief --num_train_epochs 1 " +
		"--max_completion_length 32 --per_device_train_batch_size 4 --num_generations 8 --generation_batch_size 8"
	o := onGPUs(1)
	expectRefusal(t, command, o, "--ignore num_generations")
	o.Recipe.Ignore = []string{"num_generations"}
	expect(t, command, o, "train.grpo.prompts_per_step=1 train.grpo.updates_per_rollout=1 train.steps=14",
		"28 in the recipe, 14 here", "8 completions instead of 4")
}

func TestAdapterAsModelIsRejectedWithAdvice(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	source, err := model.Resolve("./Qwen2.5-tiny")
	must(t, err)
	spec := peft.NewSpec(source.Config, 2, 4, nil)
	x := peft.Export{
		Spec: spec, Base: peft.Base{Name: "Qwen2.5-tiny"}, Tensors: peft.Initialize(spec, 1),
		Model: hf.Export{Config: source.Config},
	}
	must(t, atomicfile.WriteNewDir("the adapter", "tuned", x.Stream))
	const command = "trl sft --model_name_or_path tuned --dataset_name data/chats"
	expectRefusal(t, command+" --use_peft --lora_r 8", onGPUs(1), "lora_r: ", "gofsdp checkpoint export")
	expectRefusal(t, command, onGPUs(1), "gofsdp checkpoint export")
}
