package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

func generatedRow(prompt, reply, finish string) string {
	return fmt.Sprintf(`{"where": "in.jsonl:1", "prompt": %q, "expected": "a crate of figs", "reply": %q, "tokens": 3, "logprob": -0.5, "finish_reason": %q, "row": {"question": "What is in the lot?"}}`+"\n",
		prompt, reply, finish)
}

func TestGeneratedRows(t *testing.T) {
	const (
		rendered = "<|im_start|>system\nBe brief.<|im_end|>\n<|im_start|>user\nLot?<|im_end|>\n<|im_start|>assistant\n<think>\n"
		reply    = "Figs? \n</think>\n\n fig \n"
	)
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	unfinished := generatedRow("", "", "error") + generatedRow(rendered, "fi", "length") + generatedRow(rendered, "f", "context")
	for prompt, end := range map[string]string{rendered: "<|im_end|>", "Lot:": "<|endoftext|>"} {
		s := rowSettings(t, "replies.jsonl", unfinished+generatedRow(prompt, reply, "stop"))
		s.Template.Chat, s.MinKept = true, defaultMinKept
		_, err := Open(t.Context(), s, o)
		wantError(t, err, "3 of 4 rows would be left out (3 with an unfinished reply)")
		s.Allow = []string{AllowUnfinishedReplies}
		d, log := openLogged(t, s, o)
		if got, want := markedText(d), prompt+"["+reply+end+"]"; got != want {
			t.Errorf("trained %q, want %q", got, want)
		}
		if !strings.Contains(log, "left out 3 of 4 generated rows: 2 cut off, 1 failed") || strings.Count(log, "warning") != 1 || strings.Contains(log, "unused") {
			t.Errorf("log:\n%s", log)
		}
		if isChat := prompt == rendered; (d.TemplateDigest != "") != isChat || d.Stats.PlainPrompts == isChat {
			t.Errorf("%q: template %q, plain prompts: %v", prompt, d.TemplateDigest, d.Stats.PlainPrompts)
		}
	}

	s := rowSettings(t, "replies.jsonl", unfinished+generatedRow(rendered, reply, "stop"))
	var questions []Question
	for q, err := range (QuestionReader{}).Read(t.Context(), s, o.Tokenizer) {
		must(t, err)
		questions = append(questions, q)
	}
	if len(questions) != 1 || questions[0].Prompt != rendered ||
		questions[0].Answer != "fig" || !questions[0].HasReasoning || !questions[0].Chat {
		t.Errorf("questions: %+v", questions)
	}

	_, err := Open(t.Context(), rowSettings(t, "replies.jsonl", generatedRow(rendered, reply, "STOP")), o)
	wantError(t, err, `replies.jsonl:1: column "finish_reason" is "STOP"`)
}

func TestGeneratedRowsOfAnotherTemplate(t *testing.T) {
	const prompt = "<|start_header_id|>user<|end_header_id|>\n\nLot?<|eot_id|><|start_header_id|>assistant<|end_header_id|>\n\n"
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	s := rowSettings(t, "replies.jsonl", generatedRow(prompt, "fig", "stop")+generatedRow(prompt, "fi", "length"))
	_, err := Open(t.Context(), s, o)
	wantError(t, err, "replies.jsonl:1", "another chat template", "--prompt-column row.question")

	s.Template = rowdecode.Template{Prompt: "{{ row.question }}", Completion: "{{ reply }}"}
	d, log := openAllowed(t, s, o)
	got := markedText(d)
	if !strings.HasPrefix(got, "What is in the lot?[fig") || !strings.Contains(log, `1 of 2 rows: column "finish_reason"`) {
		t.Errorf("trained %q; log:\n%s", got, log)
	}
}

func TestCutOffCompletionsAreLeftOut(t *testing.T) {
	var rows string
	for i, reason := range []string{"stop", "length", "tool_calls", "stop"} {
		rows += fmt.Sprintf(`{"prompt": "q%d", "completion": "a", "finish_reason": %q}`+"\n", i, reason)
	}
	s := rowSettings(t, "rows.jsonl", rows)
	d := mustOpen(t, s, Options{Tokenizer: baseTokenizer(t, turnTemplate)})
	if got := d.Rows(); got.Read != 4 || got.LeftOut[rowcount.Unfinished] != 1 {
		t.Errorf("got %v, want one of 4 rows left out as unfinished", got)
	}
}

func TestOnlyUnfinishedRepliesNameTheirCause(t *testing.T) {
	s := rowSettings(t, "replies.jsonl", generatedRow("Lot:", "fi", "length"))
	_, err := Open(t.Context(), s, Options{Tokenizer: baseTokenizer(t, turnTemplate)})
	wantError(t, err, "all generated replies were cut off", "--tokens")
}
