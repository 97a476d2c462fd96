package data

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The questions must be the held-out examples of the token cache: one training row would inflate the score.
func TestHeldOutQuestionsMatchTheSplit(t *testing.T) {
	rows := func(name string) (text string) {
		for i := range 40 {
			text += fmt.Sprintf(`{"prompt":"%s%d","completion":"y","label":%v}`+"\n", name, i, i != 7)
			if i == 3 {
				text += "{bad\n"
			}
		}
		return text
	}
	dir := writeFiles(t, map[string]string{"b.jsonl": rows("b"), "c.txt": strings.Repeat("Some text.\n", 30)})
	b, c := []string{filepath.Join(dir, "b.jsonl")}, []string{filepath.Join(dir, "c.txt")}
	for name, change := range map[string]func(*Settings){
		"holdout":    func(*Settings) {},
		"one row":    func(s *Settings) { s.Holdout = 1e-9 },
		"max_bytes":  func(s *Settings) { s.MaxBytes = 90 },
		"validation": func(s *Settings) { s.Validation = b },
		"sources": func(s *Settings) {
			s.Path, s.Sources = nil, []Source{{Path: c}, {Path: s.Path, Limit: 20, Repeat: 2}, {Path: b, System: new("S")}}
		},
	} {
		s := fixture(t, testTemplate, "a.jsonl", rows("a"))
		s.Holdout, s.BadRows = 0.3, skipBadRows
		change(&s)
		first, _ := openLogged(t, s, Options{})
		d, _ := openLogged(t, s, Options{Index: first.Index()})
		var got, want []string
		for q, err := range (QuestionReader{}).HeldOut(t.Context(), s, d) {
			must(t, err)
			got = append(got, fmt.Sprint(q.PromptIDs))
		}
		for prompt := range d.HeldOut.Exchanges() {
			want = append(want, fmt.Sprint(prompt))
		}
		slices.Sort(got)
		slices.Sort(want)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s: got the prompts %v, want %v", name, got, want)
		}
	}
}
