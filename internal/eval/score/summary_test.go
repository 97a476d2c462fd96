package score

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

// The scores are those of corpus_chrf in sacreBLEU 2.6.0.
func TestChrFMatchesSacreBLEU(t *testing.T) {
	for _, c := range []struct {
		want, got string // sentences, separated by |
		chrF      float64
	}{
		{"The ferry leaves at noon.", "The ferry left at noon.", 65.09050007487521},
		{"The ferry leaves at noon.|Bring two crates of figs.|ok", "A ferry leaves at midday||okay then", 32.061762950970525},
		{"船在中午离开港口。|Die Fähre fährt ab 🙂", "船中午离开。|Die Faehre fährt ab🙂", 59.38619937159147},
		{"a b\tc\u00a0d\x1ce", "abcde", 100},
		{"aaaa aaaa", "aaa", 32.250580046403705},
		{"Pier", "pier", 47.91666666666667},
		{"fig", "xyz", 0},
		{"fig", "", 0},
	} {
		if s, _ := CompareTexts(references(strings.Split(c.want, "|")...), strings.Split(c.got, "|")); math.Abs(s.ChrF-c.chrF) > 1e-9 {
			t.Errorf("%q against %q: chrF = %v, want %v", c.got, c.want, s.ChrF, c.chrF)
		}
	}
}

func TestChrFWithSeveralReferences(t *testing.T) {
	want := [][]string{{"The ferry leaves at noon.", "The boat departs at noon."}, {"The tug left at dawn.", "Early, one barge went."}}
	const sacreBLEU = 46.18317162411131 // version 2.6.0
	if s, _ := CompareTexts(want, []string{"The boat goes at noon.", "A tug left early."}); math.Abs(s.ChrF-sacreBLEU) > 1e-9 {
		t.Errorf("chrF = %v, want %v", s.ChrF, sacreBLEU)
	}
}

// references gives each row one reference, or none for an empty text.
func references(texts ...string) [][]string {
	all := make([][]string, len(texts))
	for i, text := range texts {
		if text != "" {
			all[i] = []string{text}
		}
	}
	return all
}

func TestChrFBaselineAndInfluence(t *testing.T) {
	want := references("The ferry leaves at noon.", "", "The barge leaves at dawn.", "The tug leaves at dusk.")
	constant, _ := CompareTexts(want, slices.Repeat([]string{"The ferry barge tug leaves at noon."}, len(want)))
	if constant.Examples != 3 || constant.ChrF != constant.Baseline || constant.ChrF != constant.Mismatched {
		t.Errorf("a constant reply scores %+v", constant)
	}
	got := []string{"A ferry leaves at noon.", "ignored", "The barge left at dawn.", "No."}
	s, influence := CompareTexts(want, got)
	without, _ := CompareTexts(want[:3], got[:3])
	if s.Baseline < 20 || s.Baseline >= s.ChrF || s.Mismatched >= s.ChrF ||
		influence[1] != 0 || math.Abs(s.ChrF-influence[3]-without.ChrF) > 1e-9 {
		t.Errorf("got %+v with the influences %v, and %v without the last example", s, influence, without.ChrF)
	}
}

func TestListItems(t *testing.T) {
	for _, c := range []struct {
		want, got                    string
		expected, predicted, correct int
	}{
		{`["fig", "plum"]`, `["plum", "pear", "fig"]`, 2, 3, 2},
		{`["fig", "fig"]`, `["fig", "fig", "fig"]`, 2, 3, 2},
		{`["fig", 1]`, "```json\n[1.0]\n```", 2, 1, 1},
		{`["fig"]`, `["fig"`, 1, 0, 0},
		{`[('fig', 'fruit'), ('oak', 'tree')]`, `[["oak", "tree"], ["fig", "tree"]]`, 2, 2, 1},
		{`[{"a": 1, "b": 2}]`, `[{"b": 2, "a": 1}, {"a": 1}]`, 1, 2, 1},
		{`{"fruit": ["fig"], "tree": ["oak"]}`, `{"fruit": ["fig", "oak"]}`, 2, 2, 1},
	} {
		s, _ := CompareLists(parseAll(c.want), parseAll(c.got))
		if s == nil || s.Expected != c.expected || s.Predicted != c.predicted || s.Correct != c.correct {
			t.Errorf("%s against %s: got %+v", c.got, c.want, s)
		}
	}
	if s, _ := CompareLists(parseAll("[]", `{"a": 1}`, "[see above]"), parseAll(`["fig"]`, "[1]", "[2]")); s != nil {
		t.Errorf("got %+v without an expected item", s)
	}
}

func TestListScores(t *testing.T) {
	s, influence := CompareLists(parseAll(`["fig", "plum"]`, `["fig"]`, "[]", `["fig", "pear"]`, "text"), parseAll(`["fig"]`, `["fig"]`, `["lime"]`, "[]", `["fig"]`))
	want := record.ListScore{
		Examples: 4, Expected: 5, Predicted: 3, Correct: 2, Precision: 2.0 / 3, Recall: 0.4, F1: 0.5, Baseline: 6.0 / 9,
	}
	if *s != want || math.Abs(influence[2]-(0.5-4.0/7)) > 1e-15 {
		t.Errorf("got %+v with the influences %v, want %+v", *s, influence, want)
	}
}

func TestConstantReplyBeatsNoBaseline(t *testing.T) {
	for _, answers := range [][]string{
		{"a", "a", "b", "c"},
		{`{"a":1,"b":2}`, `{"a":1,"b":3}`, `{"a":2,"b":3}`},
		{"[]", "[1]", "[1, 2]", "[3]"},
		{xmlCall("1"), xmlCall("1") + xmlCall("2"), xmlCall("3"), "none"},
	} {
		want, reached := parseAll(answers...), map[string]bool{}
		for _, reply := range want {
			got := slices.Repeat([]Answer{reply}, len(want))
			s := record.TaskScore{TaskDetails: Summarize(want, got)}
			s.Lists, _ = CompareLists(want, got)
			for _, m := range Metrics(&record.Task{}, s)[1:] {
				reached[m.Name] = reached[m.Name] || math.Abs(m.Value-m.Baseline) < 1e-9
				if m.BeatsBaseline() {
					t.Errorf("%q: the reply %q has %+v", answers, reply.text, m)
				}
			}
		}
		if len(reached) == 0 {
			t.Errorf("%q has no metric", answers)
		}
		for name, ok := range reached {
			if !ok && name != ItemF1 { // the best list need not be an expected one
				t.Errorf("%q: no constant reply reaches the baseline of %s", answers, name)
			}
		}
	}
}

func TestTurnsWithoutACallAreCounted(t *testing.T) {
	prose := Parse("Which lot do you mean?").WithoutCall()
	s := Summarize([]Answer{prose, prose, prose, Parse(xmlCall("1"))}, parseAll("Tell me the lot.", xmlCall("1"), "", xmlCall("1")))
	if want := (record.CallScore{Expected: 1, Correct: 1, Extra: 1, Baseline: 1, NoCallExpected: 3, NoCallCorrect: 1}); *s.Calls != want {
		t.Errorf("got %+v, want %+v", *s.Calls, want)
	}
}

func FuzzPartialScores(f *testing.F) {
	f.Add(`["a", ["b"]]`, `[('a',), 'b']`)
	f.Add("the pier", "\xffpier")
	f.Fuzz(func(t *testing.T, expected, reply string) {
		if s, _ := CompareTexts(references(expected), []string{reply}); s != nil && !(s.ChrF >= 0 && s.ChrF <= 100+1e-9) {
			t.Errorf("chrF = %v", s.ChrF)
		}
		if s, _ := CompareLists(parseAll(expected), parseAll(reply)); s != nil && s.Correct > min(s.Expected, s.Predicted) {
			t.Errorf("the counts do not add up: %+v", s)
		}
	})
}
