package recipe_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

const (
	factory = "llamafactory-cli train --model_name_or_path Qwen2.5-tiny --template qwen3_nothink --dataset alpaca "
	swift   = "swift sft --model Qwen2.5-tiny --dataset data/alpaca.jsonl "
	trl     = "trl sft --model_name_or_path Qwen2.5-tiny --dataset_name data/chats "
	verl    = "python3 -m verl.trainer.main_ppo algorithm.adv_estimator=grpo actor_rollout_ref.model.path=Qwen2.5-tiny " +
		"data.train_files=data/prompts/train.jsonl data.val_files=[] data.train_batch_size=4 data.max_response_length=32 " +
		"actor_rollout_ref.actor.ppo_mini_batch_size=2 actor_rollout_ref.rollout.n=3 custom_reward_function.path=scores.py "
	easyR1 = "python3 -m verl.trainer.main config=easy.yaml "
)

const easyR1File = `data: {train_files: data/problems.jsonl, prompt_key: problem, rollout_batch_size: 4, max_response_length: 32}
algorithm: {use_kl_loss: true, kl_penalty: low_var_kl, kl_coef: 1.0e-2}
worker:
  actor: {global_batch_size: 4, model: {model_path: Qwen2.5-tiny}}
  rollout: {n: 2}
  reward: {reward_function: ./scores.py}
`

// expect imports a command, and checks KEY=VALUE words and texts of the report.
func expect(t *testing.T, command string, o initconfig.Options, settings string, texts ...string) imported {
	t.Helper()
	got, err := importCommand(t, command, o)
	if err != nil {
		t.Errorf("%s: %v", command, err)
		return got
	}
	for _, setting := range splitWords(settings) {
		if key, want, _ := strings.Cut(setting, "="); got.value(key) != want {
			t.Errorf("%s: %s is %s, want %s", command, key, got.value(key), want)
		}
	}
	for _, text := range texts {
		if !strings.Contains(got.report, text) {
			t.Errorf("%s: the report lacks %q:\n%s", command, text, got.report)
		}
	}
	return got
}

// expectRefusal checks that a command is a user's error with these texts, and that no file is left.
func expectRefusal(t *testing.T, command string, o initconfig.Options, texts ...string) {
	t.Helper()
	before, _ := filepath.Glob("run*")
	_, err := importCommand(t, command, o)
	if after, _ := filepath.Glob("run*"); exit.Code(t.Context(), err) != exit.Usage || len(after) != len(before) {
		t.Errorf("%s: got %v and the files %v, want a user's error and no files", command, err, after)
		return
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%s: the error lacks %q:\n%v", command, text, err)
		}
	}
}

func TestGPUsComeFromCommand(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "accelerate.yaml", "num_processes: 3\n")
	const one = "--per_device_train_batch_size 1 --gradient_accumulation_steps 1 --max_steps 2"
	script := strings.Replace(factory, "llamafactory-cli train", "src/train.py --stage sft", 1)
	for command, want := range map[string]int{
		"CUDA_VISIBLE_DEVICES=0,2,5 " + factory + one:                           3,
		"env NNODES=2 NPROC_PER_NODE=2 CUDA_VISIBLE_DEVICES=0 " + factory + one: 4,
		"torchrun --standalone --nproc-per-node=5 " + script + one:              5,
		"deepspeed --include localhost:0,1 " + script + one:                     2,
		"accelerate launch --config_file accelerate.yaml " + script + one:       3,
		"CUDA_VISIBLE_DEVICES=0,1 " + swift + one:                               1,
		"NPROC_PER_NODE=4 " + swift + one + " --sequence_parallel_size 2":       2,
		"NPROC_PER_NODE=3 " + swift + "--max_steps 2":                           18,
		trl + one + " --num_processes 6":                                        6,
	} {
		expect(t, command, initconfig.Options{}, fmt.Sprint("train.batch=", want))
	}
	expectRefusal(t, factory, initconfig.Options{}, "add --recipe-gpus N")
	expectRefusal(t, "torchrun --nproc_per_node gpu "+script, initconfig.Options{}, "add --recipe-gpus N")
}

func TestOneErrorListsAllRefusals(t *testing.T) {
	enterFixture(t)
	command := factory + "--use_dora --optim adafactor --lora_rnak 4 --use_galore false --lr_scheduler_type polynomial"
	const advice = "--ignore optim --ignore lr_scheduler_type --ignore use_dora --ignore lora_rnak"
	expectRefusal(t, command, onGPUs(1), "did you mean lora_rank?", "add before the --: "+advice)
	o := onGPUs(1)
	o.Recipe.Ignore = strings.Fields(strings.ReplaceAll(advice, "--ignore", ""))
	got := expect(t, command, o, "train.lora.rank=8", "ignored: lora_rnak, lr_scheduler_type, optim, use_dora", "no effect: use_galore")
	if !strings.Contains(got.yaml, "# Left out with --ignore: lora_rnak, ") {
		t.Errorf("the config does not record --ignore:\n%s", got.yaml)
	}
}

func TestRefusals(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "easy.yaml", easyR1File)
	writeFile(t, "own.json", `{"train_batch_size": 64, "optimizer": {"type": "Lamb"}, "scheduler": {"type": "WarmupLR"}}`)
	for command, text := range map[string]string{
		"bash train.sh":                             "in a copy of the script",
		"python train.py --lr 1":                    "open train.py: no such file",
		"python -m openrlhf.cli.train_ppo_ray":      "no importer",
		"swift pt --model Qwen2.5-tiny":             `command "pt" is not imported`,
		factory + "--stage kto":                     `stage: "kto" is not supported`,
		factory + "--template llama3":               "--chat-template",
		factory + "--dataset absent":                `has no entry "absent"; pass the file with --data`,
		factory + "--dataset pairs":                 `"ranking"`,
		factory + "--deepspeed own.json":            "own.json sets train_batch_size to 64, and the arguments give 8",
		factory + "--lora_target lm_head":           "lm_head cannot get an adapter",
		factory + "--cutoff_len many":               `cutoff_len: expected a number, found "many"`,
		swift + "--dataset owner/name":              "ModelScope",
		swift + "--loss_scale hermes":               "weights tokens",
		trl + "--loss_type dft":                     "always the cross-entropy",
		verl + "algorithm.adv_estimator=gae":        "--ignore algorithm.adv_estimator",
		verl + "+actor_rollout_ref.actor.own=1":     "may belong to a fork",
		verl + "data.train_batch_size=64":           "too few for one rollout of 64",
		verl + "data.max_prompt_length=${data.own}": "is not resolved",
		verl + "--config-name=own":                  "Hydra's other configs",
		easyR1 + "algorithm.use_kl_loss=false":      "subtracts a KL penalty",

		verl + "actor_rollout_ref.actor.entropy_coeff=0.001":                    "there is no entropy bonus",
		verl + "actor_rollout_ref.rollout.response_length=7":                    "differs from data.max_response_length",
		verl + "+actor_rollout_ref.model.override_config.attention_dropout=0.1": "as their files describe them",
	} {
		expectRefusal(t, command, onGPUs(1), text)
	}
}

func TestDPOListWithSupervisedLoss(t *testing.T) {
	enterFixture(t)
	const pairs = "trl dpo --model_name_or_path Qwen2.5-tiny --dataset_name data/pairs --loss_type "
	expect(t, pairs+"ipo sft --loss_weights 0.8 0.2", onGPUs(1), "train.dpo.loss_type=ipo train.dpo.sft_weight=0.25", "clipped at another size")
	expectRefusal(t, pairs+"hinge sft", onGPUs(1), `"hinge" has no equivalent`)
	expectRefusal(t, pairs+"sigmoid sft --loss_weights 0 1", onGPUs(1), "loss_weights")
}

func TestTrainingPromptsInValidationAreRefused(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	rows, err := os.ReadFile("data/prompts/train.jsonl")
	must(t, err)
	writeFile(t, "first.jsonl", strings.Join(strings.SplitAfter(string(rows), "\n")[:3], ""))
	const command = verl + "data.val_files=first.jsonl"
	expectRefusal(t, command, initconfig.Options{}, "3 of 14 training prompts are validation prompts too", "--set data.validation=")
	expect(t, command, initconfig.Options{Set: []string{"data.validation="}}, "data.validation=[]")
	expect(t, command, initconfig.Options{Set: []string{"data.validation=first.jsonl"}}, "", "both counts of steps are without them")
}

func TestHarmlessValuesAreAccepted(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const pairs = "trl dpo --model_name_or_path Qwen2.5-tiny --dataset_name data/pairs "
	o := onGPUs(1)
	for _, c := range []struct{ command, harmless, settings, refused string }{
		{factory + "--sequence_parallel_size ", "1", "", "2"},
		{pairs + "--reference_free ", "false", "", "true"},
		{
			trl + "--bf16 false --model_init_kwargs ", `'{"dtype": "float32", "attn_implementation": "sdpa"}'`,
			"train.precision=f32", `'{"num_hidden_layers": 1}'`,
		},
		{swift + "--target_regex ", `'^.*\.(q_proj|v_proj)$'`, "'train.lora.targets=[q_proj v_proj]'", `'.*layers\.1\..*(q_proj)'`},
	} {
		expect(t, c.command+c.harmless, o, c.settings)
		words := strings.Fields(c.command)
		expectRefusal(t, c.command+c.refused, o, "--ignore "+strings.TrimPrefix(words[len(words)-1], "--"))
	}
}

func TestRolloutsBecomeSteps(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	none := initconfig.Options{}
	expect(t, verl+"trainer.total_epochs=3 actor_rollout_ref.actor.entropy_coeff=0 actor_rollout_ref.actor.optim.lr_warmup_steps_ratio=0.3", none,
		"train.steps=18 train.warmup=4 train.schedule=constant train.grpo.updates_per_rollout=2 train.grpo.prompts_per_step=2 "+
			"train.grpo.beta=0 train.optimizer.weight_decay=0.01 data.holdout=0",
		"steps: 18 in the recipe, 18 here", "no dual clipping", "no effect: actor_rollout_ref.actor.entropy_coeff")
	expect(t, verl+"trainer.total_epochs=1 data.max_prompt_length=70 data.filter_overlong_prompts=True", none,
		"data.sequence_length=102 data.long_rows=drop train.steps=4")
	expect(t, verl+"data.max_prompt_length=70 data.truncation=left", none, "data.long_rows=truncate", "6 prompts of 14 exceed it and are kept whole")
	expect(t, verl+"reward_model.reward_manager=dapo +reward_model.reward_kwargs.overlong_buffer_cfg={enable:true,len:8,penalty_factor:0.5}", none,
		"'train.grpo.rewards=[scores.py:compute_score length:24]' 'train.grpo.reward_weights=[1 0.5]'")
	writeRows(t, "open.jsonl", func(i int) object {
		return object{"prompt": []object{{"role": "user", "content": fmt.Sprint(i)}, {"role": "assistant", "content": "So"}}}
	})
	expect(t, verl+"data.train_files=open.jsonl", none, "data.assistant_prefill=close")
	const override = " +actor_rollout_ref.model.override_config."
	expect(t, verl+"data.max_response_length=9 actor_rollout_ref.rollout.response_length=9"+override+"attention_dropout=0."+
		override+"embd_pdrop=0."+override+"resid_pdrop=0."+override+"max_position_embeddings=512", none, "train.grpo.max_completion_length=9")
	writeFile(t, "easy.yaml", easyR1File)
	writeFile(t, "format.jinja", "{{ content | trim }} Box it.\n")
	expect(t, easyR1+"data.format_prompt=format.jinja trainer.max_steps=100", none,
		"train.steps=100 train.grpo.beta=0.01 train.grpo.epsilon_high=0.3 train.grpo.rewards=[scores.py:main]", `Add 0 Box it.<|im_end|>`)
}

func TestRewardArgumentsAreCarried(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const key = "+custom_reward_function.reward_kwargs."
	got := expect(t, verl+key+"bonus=0.5", initconfig.Options{}, "")
	if !strings.Contains(got.value("train.grpo.reward_arguments"), "0.5") || strings.Contains(got.report, "before training") {
		t.Errorf("got %s\n%s", got.yaml, got.report)
	}
	expect(t, verl+`'+custom_reward_function.reward_kwargs={s:"007,x:y",n:2}'`, initconfig.Options{},
		`'train.grpo.reward_arguments={"n":2,"s":"007,x:y"}'`)
	expectRefusal(t, verl+key+"api_key=abc", initconfig.Options{}, "looks like a credential")
}

func TestNamedRewardsKeepWeightsAndPenalty(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	one, two := onGPUs(1), onGPUs(1)
	one.Rewards, two.Rewards = []string{"answer"}, []string{"answer", "length:8"}
	for _, command := range []string{
		"trl grpo --model_name_or_path Qwen2.5-tiny --dataset_name data/completions ",
		"swift rlhf --rlhf_type grpo --model Qwen2.5-tiny --dataset data/problems.jsonl ",
	} {
		command += "--max_completion_length 32 --per_device_train_batch_size 8 --reward_funcs other --reward_weights 1 0.1"
		expect(t, command, two, "'train.grpo.reward_weights=[1 0.1]'", "take its place")
		expectRefusal(t, command, one, "it has 2 weights, but init was given 1 reward")
	}
	one.Rewards = []string{"scores.py:compute_score"}
	expect(t, verl+"reward_model.reward_manager=dapo +reward_model.reward_kwargs.overlong_buffer_cfg={enable:true,len:8,penalty_factor:0.5}",
		one, "'train.grpo.rewards=[scores.py:compute_score length:24]' 'train.grpo.reward_weights=[1 0.5]'")
}

func TestRecognizedRewardNamesDefaults(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	for reward, texts := range map[string][]string{
		"plugin.py:Brief":         {"train.grpo.beta=0.04", "train.grpo.enable_thinking=false", "train.grpo.loss_type=grpo", "-- swift rlhf"},
		"scores.py:compute_score": {"train.schedule=constant", "train.optimizer.weight_decay=0.01", "-- python -m verl.trainer.main_ppo"},
		"scores.py:main":          {"train.grpo.epsilon_high=0.3", "written for EasyR1"},
	} {
		expect(t, "", initconfig.Options{Model: "Qwen3-tiny", Data: []string{"data/problems.jsonl"}, Rewards: []string{reward}}, "", texts...)
	}
}

func TestImageLimitsBecomeTokens(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const model = "--model Qwen3-VL-tiny --dataset data/images.jsonl"
	expect(t, "MAX_PIXELS=320 swift sft "+model, onGPUs(1), "data.images.max_tokens=20 data.images.min_tokens=4 train.vision.train=false")
	expect(t, factory+"--model_name_or_path Qwen3-VL-tiny --dataset images --image_max_pixels 800 --image_min_pixels 160", onGPUs(1),
		"data.images.max_tokens=50 data.images.min_tokens=10 data.images.root=.")
}

func TestDatasetEntries(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const entry = `{"alpaca": {"file_name": "alpaca.jsonl", "num_samples": %s}}`
	writeFile(t, "data/dataset_info.json", fmt.Sprintf(entry, "30.0"))
	got := expect(t, factory, onGPUs(1), "")
	if s := got.Data.Sources; len(s) != 2 || s[0].Repeat != 2 || s[1].Limit != 2 {
		t.Errorf("30 of 14 rows gave the sources %+v", s)
	}
	for samples, text := range map[string]string{`"n/a"`: "write a positive whole number", "1,": "dataset_info.json:1: not valid JSON"} {
		writeFile(t, "data/dataset_info.json", fmt.Sprintf(entry, samples))
		expectRefusal(t, factory, onGPUs(1), text)
	}
	writeFile(t, "data/dataset_info.json", `{"alpaca": {"file_name": "alpaca.jsonl"}, "far": {"hf_hub_url": "owner/name"}}`)
	expectRefusal(t, factory+"--eval_dataset far", onGPUs(1), "split=train")
	expect(t, "swift rlhf --rlhf_type grpo --model Qwen2.5-tiny --dataset data/problems.jsonl data/swift_prompts.jsonl "+
		"--per_device_train_batch_size 8 --max_completion_length 32 --external_plugins plugin.py --reward_funcs is_brief",
		onGPUs(1), "", "steps: 84 in the recipe")
}

func TestFlagsWinOverRecipe(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	o := onGPUs(1)
	o.Model, o.Data, o.Set = "Qwen3-tiny", []string{"data/alpaca.jsonl"}, []string{"train.lr=0.5", "train.epochs=1", "data.sequence_length=99"}
	expect(t, factory+"--model_name_or_path /elsewhere --dataset_dir /elsewhere --learning_rate 1e-3 --max_steps 50", o,
		"model=Qwen3-tiny train.lr=0.5 train.steps=0 train.epochs=1 data.sequence_length=99 data.path=[data/alpaca.jsonl]")
}

func TestTokensReachNoOutput(t *testing.T) {
	enterFixture(t)
	const secret = "s3cr3t"
	writeFile(t, "sft.yaml", "model: Qwen2.5-tiny\ndataset: [data/alpaca.jsonl]\nswanlab_token: "+secret+"\nENV: {WANDB_API_KEY: "+secret+"}\n")
	got := expect(t, "HF_TOKEN="+secret+" swift sft sft.yaml --hub_token "+secret, onGPUs(1), "", "no effect: swanlab_token, hub_token")
	_, refusal := importCommand(t, "swift sft sft.yaml --own_token "+secret, onGPUs(1))
	o := onGPUs(1)
	o.Columns.Prompt = []string{"instruction"}
	o.Columns.Instruction = "Add."
	writeFile(t, "data/alpaca.jsonl", `{"instruction": "1", "a": "x y z", "b": "u v w"}`)
	_, advice := importCommand(t, "HF_TOKEN="+secret+" swift sft sft.yaml --hub_token "+secret, o)
	all := fmt.Sprint(got.yaml, got.report, refusal, advice)
	if strings.Contains(all, secret) || !strings.Contains(fmt.Sprint(advice), "--recipe-gpus 1 -- swift sft sft.yaml") {
		t.Errorf("got %s", all)
	}
}

func TestRecipeFileForms(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const file = "model_name_or_path: Qwen2.5-tiny\ntemplate: chatml\ndataset: alpaca\nlearning_rate: &rate 2.0e-4\nweight_decay: *rate\n" +
		"<<: {lora_rank: 2, cutoff_len: 1_024}\nlora_rank: 4\neval_strategy: no\nmax_steps: 3.0\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(file, ""), "\x00") + "\x00"
	for _, content := range []string{file, "\ufeff" + strings.ReplaceAll(file, "\n", "\r\n"), utf16, "---\n" + file + "---\n"} {
		writeFile(t, "sft.yaml", content)
		expect(t, "lmf train sft.yaml seed=5", onGPUs(1), "train.optimizer.weight_decay=0.0002 train.lora.rank=4 train.steps=3 train.seed=5")
	}
}

func TestRecipeFileLimits(t *testing.T) {
	t.Chdir(t.TempDir())
	bomb := "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n"
	for i := 1; i < 9; i++ {
		bomb += fmt.Sprintf("a%d: &a%[1]d [%s]\n", i, strings.Repeat(fmt.Sprintf("*a%d, ", i-1), 10))
	}
	for content, text := range map[string]string{
		bomb: "more than 100000 values",
		"a: " + strings.Repeat("[", 40) + strings.Repeat("]", 40): "nested more than 32 levels",
		"a: &a [*a]":                       "an alias contains itself",
		"#" + strings.Repeat(" ", 1<<20):   "more than 1 MiB",
		"a: !!python/object:os.system [x]": "sft.yaml:1: the tag",
		"a: 1\n---\nb: 2\n":                "more than one YAML document",
		"a: [1\nb: 2\n":                    "sft.yaml: line",
		"- a\n":                            "expected keys with values",
		"a: \xe9\n":                        "not UTF-8",
		"":                                 "sft.yaml is empty",
	} {
		must(t, os.WriteFile("sft.yaml", []byte(content), 0o666))
		expectRefusal(t, "llamafactory-cli train sft.yaml", onGPUs(1), text)
	}
}
