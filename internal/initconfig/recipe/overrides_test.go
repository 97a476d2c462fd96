package recipe_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/initconfig"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func TestAlpacaInputIsOptional(t *testing.T) {
	enterFixture(t)
	writeRows(t, "data/alpaca.jsonl", func(i int) object {
		row := object{"instruction": fmt.Sprint("Add ", i), "output": "So"}
		if i%3 > 0 {
			row["input"] = []any{nil, "and 1"}[i%3-1]
		}
		return row
	})
	for _, command := range []string{factory, swift + "--gradient_accumulation_steps 1 "} {
		expect(t, command+"--per_device_train_batch_size 1 --num_train_epochs 1", onGPUs(1), "", "steps: 14 in the recipe, 14 here")
	}
}

func TestValidationSetsMayDifferInAlpacaInput(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	for name, input := range map[string]string{"empty": "", "full": "and 1"} {
		writeRows(t, "data/"+name+".jsonl", func(i int) object {
			return object{"instruction": fmt.Sprint("Halve ", name, i), "input": input, "output": "So"}
		})
	}
	got := expect(t, swift+"--val_dataset data/empty.jsonl data/full.jsonl", onGPUs(1), "")
	if prompt := got.value("data.template.prompt"); !strings.Contains(prompt, "input") {
		t.Errorf("the prompt %q lacks the input", prompt)
	}
}

func TestSwiftTemplateIgnoresParentFolders(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const command = "swift sft --dataset data/alpaca.jsonl --model "
	want := expect(t, command+"Qwen3-tiny", onGPUs(1), "", "ms-swift 4.1 trains the empty think block").value("data.chat_template")
	template, _ := os.ReadFile(want)
	for _, dir := range []string{"coder/thinking/Qwen3-8B", "deepseek/models--Qwen--Qwen3-8B/snapshots/coder"} {
		if err := os.CopyFS(dir, os.DirFS("Qwen3-tiny")); err != nil {
			t.Fatal(err)
		}
		path := expect(t, command+dir, onGPUs(1), "").value("data.chat_template")
		if got, _ := os.ReadFile(path); path != want || string(got) != string(template) {
			t.Errorf("%s has the template %s:\n%s\nwant %s:\n%s", dir, path, got, want, template)
		}
	}
}

func TestReplacementsAreNamed(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	o := onGPUs(1)
	expectRefusal(t, swift+"owner/name#5", o, "once for each of the 2 datasets")
	o.Data = []string{"data/alpaca.jsonl"}
	expect(t, swift+"owner/name#5", o, "", "--data replaces all of its 2 datasets")
	o.Set = []string{"train.batch=4"}
	expect(t, factory, o, "train.batch=4", "--set train.batch=4 decides the size of a step")
	o.Set = []string{"train.examples_per_step=8"}
	expect(t, factory, o, "train.examples_per_step=8", "--set train.examples_per_step=8 decides")
	expect(t, verl+"data.val_files=data/prompts/train.jsonl", initconfig.Options{}, "data.validation=[]", "is trained on")
	expect(t, factory+"--eval_dataset alpaca --eval_strategy steps", onGPUs(1), "data.validation=[]", "is trained on")
}

func TestKeysBesideUnusedOnesAreRefused(t *testing.T) {
	enterFixture(t)
	expectRefusal(t, verl+"+actor_rollout_ref.ref.model.path=other +reward_model.fork_key=1", initconfig.Options{},
		"the reference is always", "reward_model.fork_key")
	expectRefusal(t, verl+"--config-name=config", initconfig.Options{}, "other configs are not read")
	writeFile(t, "mixture.yaml", "datasets: [{path: data/chats, columns: [text]}]\n")
	expectRefusal(t, trl+"--config mixture.yaml", onGPUs(1), `an entry's "columns" is not supported`)
	expectRefusal(t, factory+"--do_predict", onGPUs(1), "does not train")
}

func TestLocalSplitsHaveAllTheirFiles(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	for dir, names := range map[string][]string{"a": {"train", "train_2", "test_data"}, "b": {"my-training", "train1", "eval"}} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			writeRows(t, filepath.Join(dir, name+".jsonl"), func(i int) object { return object{"text": fmt.Sprint(name, i)} })
		}
		expect(t, trl+"--per_device_train_batch_size 1 --num_train_epochs 1 --eval_strategy epoch --dataset_name "+dir, onGPUs(1),
			fmt.Sprintf("data.validation=[%s/%s.jsonl]", dir, names[2]), "steps: 28 in the recipe, 28 here")
	}
}

func TestUnusualRowsAreNamed(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	question, reply := object{"role": "user", "content": "Who?"}, object{"role": "assistant", "content": "{{NAME}}"}
	writeRows(t, "odd.jsonl", func(i int) object {
		return object{"messages": [][]object{
			{{"role": "system", "content": ""}, question, reply},
			{question, {"role": "assistant", "content": "No", "weight": 0}, question, reply},
			{question, question, reply},
			{question, {"role": "assistant", "content": "So</think>Me"}},
			{question, reply},
		}[min(i, 4)]}
	})
	const command, one = "swift sft --model Qwen3-tiny --dataset odd.jsonl ", "1 row of odd.jsonl: "
	expect(t, command, onGPUs(1), "", one+"an empty system", one+"a reply with weight 0", one+"the roles", one+"a reply has a think tag")
	expectRefusal(t, command+"--model_name robot", onGPUs(1), "{{NAME}} and {{AUTHOR}} are not filled in")
}

func TestKeysThatShareBatches(t *testing.T) {
	enterFixture(t)
	expectRefusal(t, swift+`--deepspeed_autotp_size 4 --accelerator_config '{"split_batches":true}'`, onGPUs(8),
		"how many GPUs share a batch", "split_batches makes")
	writeFile(t, "autotp.json", `{"tensor_parallel": {"autotp_size": 2}}`)
	expectRefusal(t, factory+"--deepspeed autotp.json", onGPUs(8), "autotp_size makes 2 GPUs share a batch")
	expect(t, "torchrun --nnode 2 --nproc 2 -m llamafactory.cli "+strings.TrimPrefix(factory, "llamafactory-cli "),
		initconfig.Options{}, "", "4 GPUs")
}

func TestRecipeIsNotOverwritten(t *testing.T) {
	enterFixture(t)
	writeFile(t, "run.yaml", "model: Qwen2.5-tiny\ndataset: [data/alpaca.jsonl]\n")
	expectRefusal(t, "swift sft --config ./run.yaml", onGPUs(1), "run.yaml is part of the recipe")
}

func TestSampledDataIsNotCounted(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	var rows strings.Builder
	for i := range 4000 {
		row := object{"instruction": fmt.Sprint("Add ", i), "input": "", "output": "So", "id": strings.Repeat("x", 500)}
		rows.WriteString(toJSON(row) + "\n")
	}
	writeFile(t, "data/alpaca.jsonl", rows.String())
	limits := sample.Default
	limits.Local, limits.Sample = 1<<20, 128<<10
	ctx := context.WithValue(t.Context(), sample.LimitsKey{}, limits)
	for _, command := range []string{strings.TrimSpace(swift) + "#3000", factory + "--max_samples 3000"} {
		got, err := importUnder(ctx, t, command, onGPUs(1))
		must(t, err)
		if s := got.Data.Sources; len(s) != 1 || s[0].Limit != 3000 || s[0].Repeat > 1 {
			t.Errorf("%s: got the sources %+v, want one with a limit of 3000", command, s)
		}
	}
	for _, flags := range []string{"--val_size 100", "--val_size 100 --max_samples 100000"} {
		if _, err := importUnder(ctx, t, factory+flags, onGPUs(1)); !strings.Contains(fmt.Sprint(err), "give a share instead") {
			t.Errorf("%s gave %v", flags, err)
		}
	}
	got, err := importUnder(ctx, t, factory+"--val_size 10 --max_samples 100", onGPUs(1))
	if err != nil || got.Data.Holdout != 0.1 {
		t.Errorf("a limit within the sample gave the share %g and %v, want 0.1", got.Data.Holdout, err)
	}
}

func TestIndirectDifferencesAreNamed(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const accumulate = "accelerate launch --num_processes 1 --gradient_accumulation_steps 4 -m trl.scripts.sft " +
		"--model_name_or_path Qwen2.5-tiny --dataset_name data/chats --per_device_train_batch_size 1 "
	expectRefusal(t, accumulate, onGPUs(1), "--gradient_accumulation_steps is 4, and the trainer's arguments give 1")
	expect(t, accumulate+"--gradient_accumulation_steps 4", onGPUs(1), "")
	expect(t, verl+"actor_rollout_ref.actor.optim.lr_scheduler_type=cosine trainer.total_epochs=1 trainer.total_training_steps=900",
		initconfig.Options{}, "", "spreads the decay over 900")
	expect(t, "llamafactory-cli train --model_name_or_path Qwen3-tiny --template qwen3 --dataset alpaca", onGPUs(1), "",
		"keeps the reasoning of earlier replies")

	o := onGPUs(1)
	o.Set = []string{"data.template.prompt={{ instruction }}", "data.template.completion={{ output }}"}
	const columns = "trl sft --model_name_or_path Qwen2.5-tiny --dataset_name data/alpaca.jsonl"
	expect(t, columns, o, "data.template.chat=false", "they are trained as plain text")
	o.Set = append(o.Set, "data.template.chat=true")
	expect(t, columns, o, "data.template.chat=true")
}
