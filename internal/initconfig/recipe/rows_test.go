package recipe_test

import (
	"os"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/train"
)

// trainedText returns the targets of the first sequence of an imported job.
func trainedText(t *testing.T, got imported) string {
	src, tok, err := got.Train.OpenTokenizer(got.Model)
	must(t, err)
	d, err := train.Work{Model: got.Model, Data: got.Data, Train: got.Train}.OpenData(t.Context(), src.Config, tok, nil)
	must(t, err)
	defer d.Close()
	seq := d.Train.NewPack()
	d.Train.Read(0, 0, seq)
	var targets []int32
	for _, id := range seq.Targets {
		if id != pack.Masked {
			targets = append(targets, id)
		}
	}
	return string(tok.Decode(nil, targets))
}

func writeChats(t *testing.T, name, column string, messages ...object) {
	writeRows(t, name, func(i int) object { return object{"id": i, column: messages} })
}

// toolTemplate prints tools and calls as Qwen2.5's does.
const toolTemplate = `{% if tools %}{{ '<|im_start|>system\n' ~ tools | tojson ~ '<|im_end|>\n' }}{% endif %}` +
	`{% for m in messages %}{{ '<|im_start|>' ~ m.role ~ '\n' ~ m.content }}{% for c in m.tool_calls %}` +
	`{{ '<tool_call>\n' ~ c.function | tojson ~ '\n</tool_call>' }}{% endfor %}{{ '<|im_end|>\n' }}{% endfor %}` +
	`{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}`

func says(role, content string) object { return object{"role": role, "content": content} }

func TestToolCallsInTextStayText(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "Qwen3-tiny/chat_template.jinja", toolTemplate)
	const call = "<tool_call>\n{'name': 'tap', 'parameters': {'at': 1}}\n</tool_call>"
	writeChats(t, "calls/train.jsonl", "messages", says("user", "Tap."), says("assistant", call))
	for _, command := range []string{
		"trl sft --model_name_or_path Qwen3-tiny --dataset_name calls --assistant_only_loss",
		"swift sft --model Qwen3-tiny --template qwen3_nothinking --dataset calls/train.jsonl",
	} {
		got := expect(t, command, onGPUs(1), "data.tool_text=keep")
		if text := trainedText(t, got); !strings.Contains(text, call) {
			t.Errorf("%s trains %q", command, text)
		}
		got.Data.ToolText = "convert"
		if text := trainedText(t, got); strings.Contains(text, call) {
			t.Errorf("%s: the test's call is never converted: %q", command, text)
		}
	}
}

func TestUnclosedToolCallStaysText(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "Qwen3-tiny/chat_template.jinja", toolTemplate)
	const call = "<tool_call>\n{\"name\": \"tap\""
	writeChats(t, "calls/train.jsonl", "messages", says("user", "Tap."), says("assistant", call))
	got := expect(t, "trl sft --model_name_or_path Qwen3-tiny --dataset_name calls", onGPUs(1), "data.tool_text=keep")
	if text := trainedText(t, got); !strings.Contains(text, call) {
		t.Errorf("the import trains %q", text)
	}
}

func TestOtherMasksAreNamed(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	question, reply := says("user", "Q"), says("assistant", "A")
	writeChats(t, "weights/train.jsonl", "messages", question, object{"role": "assistant", "content": "B", "weight": 0}, question, reply)
	writeChats(t, "forced.jsonl", "messages", question, object{"role": "assistant", "content": "B", "loss": true}, question, reply)
	writeRows(t, "turns/train.jsonl", func(int) object {
		return object{"prompt": []object{question}, "completion": []object{reply, question, reply}}
	})
	for command, want := range map[string]string{
		trl + "--dataset_name weights --assistant_only_loss":     "whereas TRL does not read that field",
		trl + "--dataset_name turns":                             "whereas TRL trains all of them",
		swift + "--dataset forced.jsonl --loss_scale last_round": "trains it despite last_round",
	} {
		expect(t, command, onGPUs(1), "", "14 rows of ", want)
	}
}

func TestTRLKeepsEarlierReasoning(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeFile(t, "Qwen3-tiny/chat_template.jinja", `{% set ns = namespace(last_query_index=messages | length - 2) %}{% for m in messages %}`+
		`{{ '<|im_start|>' ~ m.role ~ '\n' }}{% if loop.index0 > ns.last_query_index %}{{ m.content }}`+
		`{% else %}{{ m.content.split('</think>')[-1] }}{% endif %}{{ '<|im_end|>\n' }}{% endfor %}`+
		`{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}`)
	writeChats(t, "turns/train.jsonl", "messages",
		says("user", "Q"), says("assistant", "<think>Early.</think>A"), says("user", "R"), says("assistant", "B"))
	const command = "trl sft --model_name_or_path Qwen3-tiny --dataset_name turns"
	for flag, keeps := range map[string]bool{"": false, " --assistant_only_loss": true} {
		if text := trainedText(t, expect(t, command+flag, onGPUs(1), "")); strings.Contains(text, "Early.") != keeps {
			t.Errorf("%s trains %q", command+flag, text)
		}
		os.Remove("run-template.jinja")
	}
}

func TestMicroBatchMeansAreCarriedOrNamed(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	const command = "trl sft --model_name_or_path Qwen3-VL-tiny --dataset_name data/chats --gradient_accumulation_steps 2 "
	expect(t, command+"--per_device_train_batch_size 1", onGPUs(1), "train.loss_mean=examples")
	expect(t, command+"--per_device_train_batch_size 2", onGPUs(1), "train.loss_mean=tokens", "averages each micro-batch")
}

func TestLongPairsCountTheirPrompts(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeRows(t, "pairs/train.jsonl", func(i int) object { // the longer side has 143 + i tokens
		answers := [][]object{{says("assistant", "Yes.")}, {says("assistant", "No.")}}
		return object{"prompt": []object{says("user", strings.Repeat("a", 100+i))}, "chosen": answers[i%2], "rejected": answers[1-i%2]}
	})
	expect(t, "trl dpo --model_name_or_path Qwen2.5-tiny --dataset_name pairs --max_length 153", onGPUs(1), "",
		"max_length: 3 pairs of 14 exceed it on one side, which TRL cuts")
}

func TestLLaMAFactoryRemovesReasoningWithoutThinking(t *testing.T) {
	testtier.Long(t)
	enterFixture(t)
	writeChats(t, "data/chats/train.jsonl", "messages", says("user", "Sum?"), says("assistant", "<think>\nAdd.\n</think>\n\nFour."))
	got := expect(t, "llamafactory-cli train --stage sft --do_train --model_name_or_path Qwen3-tiny --dataset chats --template qwen3 "+
		"--enable_thinking false --output_dir out", onGPUs(1), "")
	if text := trainedText(t, got); text != "Four.<|im_end|>" {
		t.Errorf("the trained text is %q", text)
	}
}

func TestSwiftPairsOfTurnsKeepEarlierThinkBlocks(t *testing.T) {
	enterFixture(t)
	writeChats(t, "pairs.jsonl", "conversation", object{"human": "One?", "assistant": "Fig."}, object{"human": "Two?", "assistant": "Nut."})
	expect(t, "swift sft --model Qwen3-tiny --template qwen3 --dataset pairs.jsonl", onGPUs(1), "", "Fig.<|im_end|>", "run-template.jinja")
}

func TestPretrainingReadsTextFile(t *testing.T) {
	enterFixture(t)
	writeFile(t, "data/wiki.txt", strings.Repeat("A line of the corpus.\n", 200))
	writeFile(t, "data/dataset_info.json", `{"wiki": {"file_name": "wiki.txt", "columns": {"prompt": "text"}}}`)
	command := factory + "--stage pt --dataset wiki --cutoff_len 32 --max_samples 1000 "
	got := expect(t, command, onGPUs(1), "data.sequence_length=32", "data/wiki.txt is trained whole")
	if text := trainedText(t, got); !strings.Contains(text, "line of") {
		t.Errorf("the run trains %q", text)
	}
	expectRefusal(t, command+"--packing false", onGPUs(1), "write it as JSONL")
}

func TestSavedModulesMatchBySuffix(t *testing.T) {
	enterFixture(t)
	for _, command := range []string{factory + "--additional_target norm", swift + "--modules_to_save all-norm"} {
		got := expect(t, command, onGPUs(1), "")
		if names := strings.Join(got.Train.Unfreeze, " "); names != "norm input_layernorm post_attention_layernorm" {
			t.Errorf("%s trains %s", command, names)
		}
	}
}

func TestTRLPairsWithQuestionColumnAreNamed(t *testing.T) {
	enterFixture(t)
	writeRows(t, "orca/train.jsonl", func(i int) object {
		return object{"question": strings.Repeat("?", i+1), "chosen": "Fig", "rejected": "No"}
	})
	expect(t, "trl dpo --model_name_or_path Qwen2.5-tiny --dataset_name orca", onGPUs(1), "", "TRL reads only chosen and rejected")
}
