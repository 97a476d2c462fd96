package initconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/data/columns"
	"github.com/gofsdp/gofsdp/internal/planner/derive"
	"github.com/gofsdp/gofsdp/internal/train"
)

// openRun returns the settings and the data of a run of init's file, after these assignments.
func openRun(t *testing.T, yaml []byte, set ...string) (derive.Result, train.Work) {
	t.Helper()
	var cfg config.Config
	b := config.Bind(&cfg)
	b.Load("run.yaml", yaml)
	for _, assignment := range set {
		b.Set(assignment)
	}
	must(t, b.Check())
	local, derived, err := derive.NewRequest(cfg, b.Sources(), nil).Preview(t.Context(), cfg)
	must(t, err)
	return derived, train.Work{Model: local.Model, Data: local.Data, Train: local.Train}
}

func TestInitsFileTakesLongerRows(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	const pair = `{"prompt": "Ship %d?PAD", "chosen": "Pier %[1]d.", "rejected": "No."}`
	const question = `{"prompt": "Ship %d?PAD", "answer": "%[1]d"}`
	padding := strings.Repeat(" And so on.", 40)
	for name, c := range map[string]struct {
		row     string
		rewards []string
	}{
		"chats":   {strings.Replace(chatRow, "?", "?PAD", 1), nil},
		"pairs":   {pair, nil},
		"prompts": {question, []string{"answer"}},
	} {
		writeFile(t, "rows.jsonl", repeatRow(strings.Replace(c.row, "PAD", "", 1), 60))
		writeFile(t, "long.jsonl", repeatRow(strings.Replace(c.row, "PAD", padding, 1), 30))
		written, err := New(t.Context(), Options{Model: "model", Data: []string{"rows.jsonl"}, Rewards: c.rewards}, t.Logf)
		must(t, err)
		yaml, length := written.YAML(), written.draft.cfg.Data.SequenceLength
		written.Close()
		if same, _ := openRun(t, yaml); same.Written.Data.SequenceLength != length {
			t.Errorf("%s: the run has %d tokens, and init %d", name, same.Written.Data.SequenceLength, length)
		}
		changes := []string{"data.instruction=" + padding[1:], "data.system=" + padding[1:], "data.path=long.jsonl", "data.validation=long.jsonl"}
		for _, change := range changes {
			_, w := openRun(t, yaml, change)
			src, tok, err := w.Train.OpenTokenizer("model")
			must(t, err)
			d, err := w.OpenData(t.Context(), src.Config, tok, nil)
			if err != nil || w.Data.SequenceLength < len(padding) || d.Stats.Truncated > 0 {
				t.Fatalf("%s with %.30s: sequences of %d tokens, and %v", name, change, w.Data.SequenceLength, err)
			}
			must(t, d.Close())
		}
		first, w := openRun(t, yaml, changes[0])
		var file config.Config
		b := config.Bind(&file)
		b.Load("run.yaml", yaml)
		b.Set(changes[0])
		_, resumed, err := derive.NewRequest(file, b.Sources(), first.Config.Flatten()).Preview(t.Context(), file)
		if err != nil || resumed.Config.Data.SequenceLength != w.Data.SequenceLength {
			t.Errorf("%s: resumes with %d tokens instead of %d, and %v", name, resumed.Config.Data.SequenceLength, w.Data.SequenceLength, err)
		}
	}
}

func TestHeldOutRowsFollowTheTaskTemplates(t *testing.T) {
	enterTempDir(t)
	writeModel(t, "model", chatML)
	writeFile(t, "rows.jsonl", repeatRow(`{"id": %d, "ship": "Where is ship %[1]d?", "piers": ["It lies at pier %[1]d.", "Pier %[1]d has it now."]}`, 60))
	o := Options{Model: "model", Data: []string{"rows.jsonl"}, Set: []string{"train.task.aliases=true"}}
	o.Columns = columns.Names{Prompt: []string{"ship"}, Answers: []string{"piers.0"}}
	written, err := New(t.Context(), o, t.Logf)
	must(t, err)
	defer written.Close()
	questions := func(set ...string) (places, prompts, answers string) {
		_, w := openRun(t, written.YAML(), set...)
		src, tok, err := w.Train.OpenTokenizer("model")
		must(t, err)
		d, err := w.OpenData(t.Context(), src.Config, tok, nil)
		must(t, err)
		defer d.Close()
		task, err := w.WholeHeldOutTask(t.Context(), d)
		must(t, err)
		must(t, task.CheckLength(w.Data.SequenceLength, "a sequence"))
		for i := range task.Len() {
			q := task.Question(i)
			places, prompts, answers = fmt.Sprintln(places, q.Where), prompts+q.UserText, answers+q.Answer
		}
		return places, prompts, answers
	}
	trained, _, first := questions("train.task.answer=")
	places, prompts, answers := questions("train.task.prompt=" + strings.Repeat("Look. ", 30) + "Find {{ id }}.")
	if places != trained || strings.Contains(first, "has it now") || !strings.Contains(answers, "has it now") ||
		!strings.Contains(prompts, "Find ") || strings.Contains(prompts, "Where") {
		t.Errorf("the rows %q have %q and %q; without the templates, %q have %q", places, prompts, answers, trained, first)
	}
}
