package trained

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/eval/task"
)

// writeFiles creates the files in a new working directory, and makes a run directory of each folder with a config.yaml.
func writeFiles(t *testing.T, files map[string]string) {
	t.Chdir(t.TempDir())
	write := func(name, content string) {
		if err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(content+"\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for name, content := range files {
		write(name, content)
		if dir, ok := strings.CutSuffix(name, "config.yaml"); ok {
			write(dir+"run.json", "{}")
			write(dir+"model/config.json", "{}")
		}
	}
}

// followTask completes the flags of eval --task for the model of a run.
func followTask(t *testing.T, run string, files []string, set ...string) (Input, error) {
	var cfg config.Config
	b := config.Bind(&cfg)
	cfg.Data.Path = files
	in := Input{Args: files, Rows: &cfg.Data, Task: new(task.Settings), Log: t.Logf}
	for _, s := range set {
		key, _, _ := strings.Cut(s, "=")
		in.Explicit = append(in.Explicit, key)
		b.Set(s)
	}
	in.Trained.readRunIn(t.Context(), run, "model", 1)
	return in, cmp.Or(in.Trained.ConfigErr, in.Follow(t.Context()))
}

var twoTasks = map[string]string{
	"intents/config.yaml": `{data: {path: [a.jsonl], system: Route it., template: {prompt: "Intent: {{ text }}", completion: "{{ intent }}"}},
  train: {task: {held_out: true, answer_pattern: "is (.+)"}}}`,
	"moods/config.yaml": `{model: intents/model,
  data: {path: [b.jsonl], system: Judge it., template: {prompt: "Mood: {{ text }}", completion: "{{ mood }}"}}}`,
	"dpo/config.yaml": `{model: moods/model, train: {objective: dpo}, data: {path: [c.jsonl]}}`,
	"test.jsonl":      `{"text": "Hi", "intent": "greet"}`,
}

func TestEarlierTaskKeepsItsPromptsAndScoring(t *testing.T) {
	writeFiles(t, twoTasks)
	check := func(run, file string) {
		in, err := followTask(t, run, []string{file})
		got := fmt.Sprint([]string{in.Rows.System, in.Rows.Instruction, in.Rows.Template.Completion, in.Task.AnswerPattern})
		if want := "[Route it. Intent: {{ prompt }} {{ intent }} is (.+)]"; err != nil || got != want {
			t.Errorf("%s: got %s and error %v, want %s", run, got, err, want)
		}
	}
	check("moods/", "test.jsonl")
	check("dpo/", "test.jsonl")
	t.Chdir("dpo")
	check("./", "../test.jsonl")
}

func TestAnswersTellTasksWithTheSameColumnsApart(t *testing.T) {
	rows := func(answers string) string {
		var content strings.Builder
		for i, answer := range strings.Fields(answers) {
			fmt.Fprintf(&content, `{"prompt": "Row %d", "completion": %q}`+"\n", i, answer)
		}
		return content.String()
	}
	for _, c := range []struct{ first, second, test, want string }{
		{"buy sell", "calm calm sad sad", "buy sell", ""},
		{"buy sell", "calm calm sad sad", "Buy hold", ""},
		{"0 1 2", "0 0 1 1", "0 1 2", ""},
		{"buy sell", "calm calm sad sad", "buy calm sad", ""},
		{"buy sell", "so-buy so-sell", "buy sell", "Second."},
		{"buy sell", "calm calm sad sad", "calm sad", "Second."},
		{"yes no", "yes yes no no", "yes no", "Second."},
		{"1 2 3 4", "1 7 8", "1 2 3 4", "Second."},
		{"buy sell", "calm calm sad sad", "new words", "Second."},
		{"buy sell", "", "buy sell", "Second."},
	} {
		writeFiles(t, map[string]string{
			"first/config.yaml":  "data: {path: [a.jsonl], system: First.}",
			"second/config.yaml": "{model: first/model, data: {path: [b.jsonl], system: Second.}}",
			"a.jsonl":            rows(c.first), "b.jsonl": rows(c.second), "test.jsonl": rows(c.test),
		})
		if in, err := followTask(t, "second/", []string{"test.jsonl"}); (err != nil) != (c.want == "") || in.Rows.System != c.want {
			t.Errorf("%+v: got the system prompt %q and error %v", c, in.Rows.System, err)
		}
		if in, err := followTask(t, "second/", []string{"test.jsonl"}, SystemKey+"=Own."); err != nil || in.Rows.System != "Own." {
			t.Errorf("%+v: with a flag: got the system prompt %q and error %v", c, in.Rows.System, err)
		}
		var m Model
		m.readRunIn(t.Context(), "first/", "model", 1)
		var cfg config.Config
		b := config.Bind(&cfg)
		for _, s := range []string{"data.path=[b.jsonl]", "data.system=Second.", "train.task.path=[test.jsonl]"} {
			b.Set(s)
		}
		if _, err := m.Inherit(t.Context(), cfg, []string{taskPromptKey, taskAnswerKey}); (err != nil) != (c.want != "Second.") {
			t.Errorf("%+v: as the second stage's task: error = %v", c, err)
		}
	}
}

func TestStageKeepsAnEarlierTasksPromptFromItsOwnRows(t *testing.T) {
	const template = `template: {prompt: "%s: {{ text }}", completion: "{{ label }}"}`
	writeFiles(t, map[string]string{
		"first/config.yaml": "data: {path: [a.jsonl], " + fmt.Sprintf(template, "Intent") + "}",
		"a.jsonl":           `{"text": "Hi", "label": "greet"}`,
		"b.jsonl":           strings.Repeat(`{"text": "Ha", "label": "calm"}`+"\n", 2),
	})
	var m Model
	m.readRunIn(t.Context(), "first/", "model", 1)
	for word, isRejected := range map[string]bool{"Mood": true, "Intent": false} {
		var cfg config.Config
		b := config.Bind(&cfg)
		b.Set("data.path=[b.jsonl]")
		b.Set("train.task.path=[a.jsonl]")
		b.Set(PromptKey + "=" + word + ": {{ text }}")
		b.Set(completionKey + "={{ label }}")
		stage, err := m.Inherit(t.Context(), cfg, []string{taskPromptKey, taskAnswerKey})
		if stage.Values[taskPromptKey] != "" || (err != nil) != isRejected {
			t.Errorf("%s: got %v and error %v", word, stage.Values, err)
		}
	}
}

func TestStageScoresAnEarlierTaskWithItsInstruction(t *testing.T) {
	writeFiles(t, twoTasks)
	var m Model
	m.readRunIn(t.Context(), "intents/", "model", 1)
	for system, want := range map[string]string{"Route it.": "Intent: {{ text }}", "Judge it.": ""} {
		var cfg config.Config
		b := config.Bind(&cfg)
		for _, s := range []string{"data.path=[b.jsonl]", "data.instruction=Mood?", "data.system=" + system, "train.task.path=[test.jsonl]"} {
			b.Set(s)
		}
		stage, err := m.Inherit(t.Context(), cfg, []string{taskPromptKey, taskAnswerKey})
		if got := stage.Values[taskPromptKey]; got != want || (err != nil) != (want == "") {
			t.Errorf("with the system prompt %q: got %q and error %v, want %q", system, got, err, want)
		}
	}
}

func TestStageRejectsASecondInstruction(t *testing.T) {
	for row, rejected := range map[string]bool{
		`{"instruction": "Name the mood of this text.", "input": "Row N", "output": "calm"}`: true,
		`{"prompt": "Name the mood of this text: Row N", "completion": "calm"}`:              true,
		`{"prompt": "Is this text ironic? Row N", "completion": "no"}`:                       true,
		`{"prompt": "请判断这句话的情绪：Row N", "completion": "calm"}`:                                true,
		`{"prompt": "Subject: Row N", "completion": "greet"}`:                                false,
		`{"instruction": "Row N", "output": "greet"}`:                                        false,
		`{"prompt": "Intent: of the following text\nRow N", "completion": "greet"}`:          false,
	} {
		var rows strings.Builder
		for i := range 40 {
			fmt.Fprintln(&rows, strings.Replace(row, "Row N", fmt.Sprint("Row ", i), 1))
		}
		writeFiles(t, map[string]string{"intents/config.yaml": twoTasks["intents/config.yaml"], "b.jsonl": rows.String()})
		var m Model
		m.readRunIn(t.Context(), "intents/", "model", 1)
		var cfg config.Config
		config.Bind(&cfg).Set("data.path=[b.jsonl]")
		if _, err := m.Inherit(t.Context(), cfg, []string{InstructionKey}); (err != nil) != rejected {
			t.Errorf("%s: error = %v", row, err)
		}
	}
}

func TestTestFileFollowsItsOwnSource(t *testing.T) {
	const mood, intent = `{"text": "Hi", "mood": "calm"}`, `{"text": "Hi", "intent": "greet", "id": 1}`
	writeFiles(t, map[string]string{
		"mix/config.yaml": `data: {template: {prompt: "Intent: {{ text }}", completion: "{{ intent }}"}, sources: [
  {path: [mail.jsonl], template: {prompt: "Mail: {{ text }}", completion: "{{ mood }}"}},
  {path: [chat.jsonl], template: {prompt: "Chat: {{ text }}", completion: "{{ mood }}"}},
  {path: [intents.jsonl]}]}`,
		"mail.jsonl": mood, "chat.jsonl": mood, "moods.jsonl": mood, "intents.jsonl": `{"text": "Hi", "intent": "greet"}`, "test.jsonl": intent,
	})
	for _, c := range []struct {
		files string
		set   []string
		want  string // the templates, or a part of the error
	}{
		{"test.jsonl", nil, "Intent: {{ text }}|{{ intent }}"},
		{"chat.jsonl", nil, "Chat: {{ text }}|{{ mood }}"},
		{"moods.jsonl", nil, "--set data.template.prompt=TEXT"},
		{"moods.jsonl", []string{PromptKey + "=Chat: {{ text }}"}, "Chat: {{ text }}|{{ mood }}"},
		{"mail.jsonl chat.jsonl", nil, "run the command once for each"},
	} {
		in, err := followTask(t, "mix/", strings.Fields(c.files), c.set...)
		got := in.Rows.Template.Prompt + "|" + in.Rows.Template.Completion
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s with %v: got %s, want %s", c.files, c.set, got, c.want)
		}
	}
}
