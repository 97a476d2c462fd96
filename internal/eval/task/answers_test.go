package task

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// scoreReplies scores one text per example, as far as generation would continue it.
func scoreReplies(task *Task, texts ...string) *Outcome {
	replies := make([]reply, len(texts))
	for i, text := range texts {
		replies[i].text = openThinkTag(task.examples[i].Prompt)
		for n, id := range task.tok.Encode(nil, text) {
			if n == task.format.maxTokens || task.isStop(id) ||
				task.generationFormat(task.format, task.examples[i]).extend(&replies[i], task.tok.TokenBytes(id)) {
				break
			}
		}
	}
	return task.compare(replies)
}

// chatTask returns a task with one chat that ends with the given fields, and the template's reply.
func chatTask(t *testing.T, template, answer string) (_ *Task, printed string) {
	dir := t.TempDir()
	must(t, hubmodel.Write(dir, 2))
	tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	s := data.Settings{Path: []string{filepath.Join(dir, "rows.jsonl")}, ChatTemplate: filepath.Join(dir, "own.jinja")}
	must(t, os.WriteFile(s.ChatTemplate, []byte(template), 0o666))
	must(t, os.WriteFile(s.Path[0], []byte(`{"tools":[{"type":"function","function":{"name":"f","parameters":{"type":"object","properties":{}}}}],`+
		`"messages":[{"role":"user","content":"q"},{"role":"assistant",`+answer+`}]}`), 0o666))
	questions := data.QuestionReader{Scored: true}.Read(t.Context(), s, tok)
	task, err := New(questions, tok, Options{})
	must(t, err)
	for q := range questions {
		printed = q.Reply
	}
	return task, printed
}

func TestStructuredRepliesAreReadWhole(t *testing.T) {
	const (
		call     = "<tool_call>\n{\"name\": \"f\", \"arguments\": {\"a\": 1}}\n</tool_call>"
		calls    = `"tool_calls":[{"name":"f","arguments":{"a":1}}]`
		indented = "{\n        \"a\": 1\n}"
		tagged   = "<tool_call>{{ (c.function or c) | tojson }}</tool_call>"
		ownForm  = "CALL\n{{ (c.function or c).name }}"
	)
	for _, c := range []struct {
		form, answer, reply string
		correct             bool
	}{
		{tagged, `"content":null,` + calls, "Let me look that up for you.\n" + call, true},
		{tagged, `"content":"pears",` + calls, call, true},
		{tagged, `"content":"pears",` + calls, "pears", false},
		{tagged, `"content":null,` + calls, call + "\n" + call, false},
		{tagged, `"content":null,` + calls, "<think>" + call, false},
		{tagged, `"content":null,` + calls, "<think>" + call + "</think>" + call, true},
		{tagged, `"content":"pears"`, "pears\n" + call, false},
		{tagged, `"content":"pears"`, "pears", true},
		{tagged, `"content":"{\"a\":1}"`, indented, true},
		{tagged, `"content":"{\"a\":1}"`, indented + "\nmore", false},
		{ownForm, `"content":"pears",` + calls, "pearsCALL\nf", true},
		{ownForm, `"content":"pears",` + calls, "pears", false},
	} {
		task, _ := chatTask(t, "{{ tools | tojson if tools }}{% for m in messages %}<|im_start|>{{ m.role }}:{{ m.content or '' }}{% for c in m.tool_calls or [] %}"+c.form+
			"{% endfor %}<|im_end|>{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant:{% endif %}", c.answer)
		o := scoreReplies(task, c.reply)
		if o.correct[0] != c.correct || o.replies[0].text != c.reply {
			t.Errorf("%s: %q is read as %q, and correct = %v", c.answer, c.reply, o.replies[0].text, o.correct[0])
		}
		if saved := task.DecodeOutcome(task.EncodeOutcome(o)); !reflect.DeepEqual(saved.Score(), o.Score()) {
			t.Errorf("%s: the saved score is %+v, want %+v", c.answer, saved.Score(), o.Score())
		}
	}
}

func TestPlainPromptEndsAfterJSON(t *testing.T) {
	task, err := newTask(t, "{}", Options{}, `{"a":1}`, `{"a": 1.0}`, "none", "[]")
	must(t, err)
	o := scoreReplies(task, "{\n        \"a\": 1\n}\nNext", `{"a":1}}`, "none\nNext", "[ ]")
	if !reflect.DeepEqual(o.correct, []bool{true, false, true, true}) ||
		strings.Contains(o.replies[0].text, "N") || task.majorityBaseline() != 0.5 {
		t.Errorf("correct = %v for %+v, with a baseline of %v", o.correct, o.replies, task.majorityBaseline())
	}
}

func TestAdviceKeepsStructuredAnswersWhole(t *testing.T) {
	for _, c := range []struct {
		expected, reply string
		advised         bool
	}{
		{`{"a": 7, "b": 2}`, `{"a": 1, "b": 2}`, false},
		{"{\n\"a\": 7\n}", "{\n\"a\": 1\n}", false},
		{`{"a": 7, "b": "#### 2"}`, `{"a": 1, "b": "#### 2"}`, false},
		{"<tool_call>\n{\"name\":\"f\"}\n</tool_call>", "<tool_call>\n{\"name\":\"g\"}\n</tool_call>", false},
		{"a: 7\nb: 2", "a: 1\nb: 2", false},
		{"2020-01-05", "1999-03-05", false},
		{"2", "[1, 2]", false},
		{"2", "It is 2 now", true},
		{`{"a":1}`, "Here: {\n\"a\": 1\n} Done.", true},
	} {
		task, err := newTask(t, "{}", Options{}, c.expected)
		must(t, err)
		if f, n := task.findFormat(task.examples, []reply{{text: c.reply, tokens: 1}}); (n > 0) != c.advised {
			t.Errorf("expected %q, got %q: the advice is %v", c.expected, c.reply, f)
		}
	}
}

func TestCallsOfModelTemplates(t *testing.T) {
	dir := os.Getenv("GOFSDP_CHAT_TEMPLATES")
	if dir == "" {
		t.Skip("needs the models' templates: run make test-chat")
	}
	const calls = `"tool_calls":[{"type":"function","function":{"name":"g","arguments":"{}"}},{"name":"f","arguments":` +
		`{"city":"Zürich","zip":"007","code":"  a\n</tool_call>\n","empty":"","n":2.50,"on":true,"no":null,"list":["it's",false],"map":{"k":[1e3]}}}]`
	for _, name := range []string{
		"qwen2_5", "qwen3", "qwen3_instruct_2507", "qwen3_thinking_2507", "qwen3_vl", "qwen3_coder", "qwen3_coder_v2", "qwen3_coder_next",
		"qwen3_5_think", "qwen3_5_nothink", "qwen3_6", "qwen3_8",
	} {
		template, err := os.ReadFile(filepath.Join(dir, name+".jinja"))
		must(t, err)
		for _, text := range []string{`"content":null,`, `"content":"Wait.","reasoning_content":"Hm.",`} {
			task, printed := chatTask(t, string(template), text+calls)
			if o := scoreReplies(task, printed); !o.correct[0] || o.details.Calls == nil || o.details.Calls.Correct != 2 {
				t.Fatalf("%s: %q scores %+v", name, printed, o.details.Calls)
			}
			if o := scoreReplies(task, strings.Replace(printed, "007", "7", 1)); o.correct[0] || o.details.Calls.WrongArguments != 1 {
				t.Errorf("%s: a wrong argument scores %+v", name, o.details.Calls)
			}
		}
	}
}
