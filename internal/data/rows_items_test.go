package data

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

var itemTemplate = rowdecode.Template{
	Each: "shelves.*.qas", Prompt: "{{ lot }}/{{ shelves.text }}/{{ shelves.qas.q }}", Completion: "{{ shelves.qas.a[0] }}",
}

func shelvesRow(lot int) string {
	return fmt.Sprintf(`{"shelves": [{"qas": [{"q": "A", "a": ["x"]}, {"q": "B", "a": []}], "text": "S"}, {"text": "U"}, `+
		`{"text": "T", "qas": "[{'q': 'C', 'a': ['y']}, {'q': 'D', 'a': ['z']}]"}], "lot": %d}`+"\n", lot)
}

func TestEachGivesAnExamplePerItem(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	s := rowSettings(t, "lots.jsonl", shelvesRow(1)+`{"shelves": [], "lot": 2}`)
	s.Template = itemTemplate
	d, log := openLogged(t, s, o)
	if d.Stats.Documents != 3 || !strings.Contains(log, "left out 1 of 4 items that have no answer") ||
		!strings.Contains(log, "1 row without an item") {
		t.Errorf("%d examples, and:\n%s", d.Stats.Documents, log)
	}
	for unanswered, want := range map[bool]string{
		false: "1.1 1/S/A x;3.1 1/T/C y;3.2 1/T/D z;",
		true:  "1.1 1/S/A x;1.2 1/S/B ;3.1 1/T/C y;3.2 1/T/D z;",
	} {
		got := ""
		for q, err := range (QuestionReader{Unanswered: unanswered}).Read(t.Context(), s, o.Tokenizer) {
			must(t, err)
			_, item, _ := strings.Cut(q.Where, "lots.jsonl:1, item ")
			got += fmt.Sprintf("%s %s %s;", item, q.Prompt, q.Answer)
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestEachRejectsWrongPaths(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	for want, change := range map[string]func(*rowdecode.Template){
		`the row has no list "lot"`: func(t *rowdecode.Template) { t.Each = "lot" },
		"has an item in that list":  func(t *rowdecode.Template) { t.Each = "shelves.*.qs" },
		"is empty for all 4 items":  func(t *rowdecode.Template) { t.Completion = "{{ shelves.qas.b }}" },
		"no template reads":         func(t *rowdecode.Template) { t.Each = "shelfs" },
	} {
		s := rowSettings(t, "lots.jsonl", shelvesRow(1))
		s.Template = itemTemplate
		change(&s.Template)
		err := s.CheckAnswers()
		if err == nil {
			_, err = Open(t.Context(), s, o)
		}
		wantError(t, err, want)
	}
}

func TestItemsOfARowStayInOneSplit(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	var file strings.Builder
	for lot := range 40 {
		file.WriteString(shelvesRow(lot))
	}
	s := rowSettings(t, "lots.jsonl", file.String())
	s.Template, s.Holdout = itemTemplate, 0.3
	byPrompt := s
	byPrompt.HoldoutBy = HoldoutByPrompt
	for name, s := range map[string]Settings{"row": s, "prompt": byPrompt, "GRPO": s.ForPrompts(8, "")} {
		d, _ := openLogged(t, s, o)
		held := map[string]int{}
		for q, err := range (QuestionReader{}).HeldOut(t.Context(), s, d) {
			must(t, err)
			lot, _, _ := strings.Cut(q.Prompt, "/")
			held[lot]++
		}
		for lot, n := range held {
			if n != 3 {
				t.Errorf("%s: %d of the 3 items of lot %s are held out", name, n, lot)
			}
		}
		if len(held) < 5 {
			t.Errorf("%s: only %d rows are held out", name, len(held))
		}
	}
}

func TestEmptyTemplateColumnIsNamed(t *testing.T) {
	o := Options{Tokenizer: baseTokenizer(t, turnTemplate)}
	const bare = `{"q": "Q", "a": "A", "m": {"y": 1}}` + "\n"
	for rows, want := range map[string]int{bare + bare: 2, bare + `{"q": "R", "a": "B", "passage": "P", "m": {"x": "X"}}`: 0} {
		s := rowSettings(t, "rows.jsonl", rows)
		s.Template = rowdecode.Template{Prompt: "{{ [passage | default(''), m | member('x'), q] | paragraphs }}", Completion: "{{ a }}"}
		var log lines
		for _, err := range (QuestionReader{Scored: true, Log: log.log}).Read(t.Context(), s, o.Tokenizer) {
			must(t, err)
		}
		if got := log.String(); strings.Count(got, "has a value in it") != want || want > 0 && !strings.Contains(got, `"m.x"`) {
			t.Errorf("%s gives:\n%s", rows, got)
		}
	}
}
