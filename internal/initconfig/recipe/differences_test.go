package recipe_test

import (
	"fmt"
	"strings"
	"testing"
)

// writeDatasetInfo defines LLaMA-Factory's dataset own.
func writeDatasetInfo(t *testing.T, entry object) {
	writeFile(t, "data/dataset_info.json", toJSON(object{"own": entry}))
}

func alpacaRow(i int) object {
	return object{"instruction": fmt.Sprintf("Sum %d?", i), "output": "Four."}
}

func TestPretrainingJoinsPromptAndQuery(t *testing.T) {
	enterFixture(t)
	writeRows(t, "data/own.jsonl", func(i int) object { return object{"title": fmt.Sprint("Figs ", i), "body": "They grow."} })
	writeDatasetInfo(t, object{"file_name": "own.jsonl", "columns": object{"prompt": "title", "query": "body"}})
	for _, packing := range []string{"true", "false"} {
		got := expect(t, factory+"--stage pt --dataset own --cutoff_len 64 --packing "+packing, onGPUs(1), "")
		if text := trainedText(t, got); !strings.Contains(text, "\nThey grow.") {
			t.Errorf("with packing %s, the run trains %q", packing, text)
		}
	}
}

func TestLLaMAFactoryReadsAllFilesOfFolder(t *testing.T) {
	enterFixture(t)
	writeRows(t, "data/own/train.jsonl", alpacaRow)
	writeRows(t, "data/own/dev.jsonl", func(i int) object { return alpacaRow(fixtureRows + i) })
	writeDatasetInfo(t, object{"file_name": "own"})
	expect(t, factory+"--dataset own --per_device_train_batch_size 1 --num_train_epochs 1", onGPUs(1), "", "28 in the recipe, 28 here")
}

func TestLLaMAFactorySkipsRowsWithoutResponse(t *testing.T) {
	enterFixture(t)
	writeRows(t, "data/own.jsonl", func(i int) object {
		row := alpacaRow(i)
		if i < 2 {
			row["output"] = nil
		}
		return row
	})
	writeDatasetInfo(t, object{"file_name": "own.jsonl"})
	expect(t, factory+"--dataset own --per_device_train_batch_size 1 --num_train_epochs 1", onGPUs(1), "data.bad_rows=skip", "12 here")
}

func TestEmptyFlagRemovesDefaultSystemPrompt(t *testing.T) {
	enterFixture(t)
	got := expect(t, factory+"--template qwen --default_system ''", onGPUs(1), "")
	if strings.Contains(got.report, "<|im_start|>system") {
		t.Errorf("the example has a system prompt:\n%s", got.report)
	}
}

func TestLongTextRowsAreNamed(t *testing.T) {
	enterFixture(t)
	writeRows(t, "data/own/train.jsonl", func(i int) object { return object{"text": fmt.Sprintf("%063d", i)} }) // 64 tokens
	writeDatasetInfo(t, object{"file_name": "own/train.jsonl", "columns": object{"prompt": "text"}})
	for _, command := range []string{
		factory + "--stage pt --dataset own --packing false --cutoff_len 32",
		trl + "--dataset_name data/own --max_length 32",
	} {
		expect(t, command, onGPUs(1), "", "14 rows of 14 exceed it and continue", "2.0 times the tokens", "steps: 6 in the recipe")
	}
	if got := expect(t, factory+"--stage pt --dataset own --cutoff_len 32", onGPUs(1), ""); strings.Contains(got.report, "exceed it") {
		t.Errorf("LLaMA-Factory cuts no packed text:\n%s", got.report)
	}
}

func TestRowsWithFalseLabelAreNamed(t *testing.T) {
	enterFixture(t)
	var rows strings.Builder
	for i := range 30 {
		rows.WriteString(toJSON(object{"messages": []object{says("user", "Q"), says("assistant", fmt.Sprint(i))}, "label": i > 0}) + "\n")
	}
	writeFile(t, "own.jsonl", rows.String())
	expect(t, swift+"--dataset own.jsonl", onGPUs(1), "", "the run leaves out 1 row (1 marked as wrong), whereas ms-swift has no such rule")
}

func TestPromptDifferencesAreNamed(t *testing.T) {
	enterFixture(t)
	writeRows(t, "own.jsonl", func(i int) object { return object{"query": fmt.Sprint(i), "response": "Four.", "system": ""} })
	const verl = verlSFTCommand + "model.path=Qwen3-tiny data.train_batch_size=2 data.train_files=data/chats/train.jsonl"
	for command, want := range map[string]string{
		swift + "--dataset own.jsonl --system Brief.":                  "14 rows of own.jsonl: an empty system column gets the default",
		swift + "--model Qwen3-tiny --template qwen3 --loss_scale all": "the empty think block is trained like all other tokens",
		verl: "whereas verl renders a reply alone",
	} {
		expect(t, command, onGPUs(1), "", want)
	}
}
