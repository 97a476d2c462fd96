package score

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestHeadlinePrefersTheMostDirectMeasure(t *testing.T) {
	var run record.Run
	check := func(want string) {
		t.Helper()
		if got := fmt.Sprint(HeadlineOf(&run)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	reward := func(mean float64) *record.HeldOutReward {
		return &record.HeldOutReward{Prompts: 20, Metrics: record.Metrics{"reward": mean}}
	}
	check("<nil>")
	run.Figures.HeldOutLoss = record.Known(0.25)
	check("loss of 0.2500 on the held-out data")
	run.Figures.HeldOutRewardAccuracy = record.Known(0.75)
	check("reward accuracy of 75.0% on the held-out pairs (baseline 50.0%)")
	run.GRPO = record.GRPO{Before: reward(0.1), After: reward(0.7), Exported: reward(0.6)}
	check("mean reward of 0.6000 on 20 held-out prompts, from 0.1000 at step 0")
	run.GRPO.Exported.Replies = &record.HeldOutReplies{Scored: 2}
	check("mean reward of 0.6000 on 2 of 20 held-out prompts, from 0.1000 at step 0")
	run.Task = &record.Task{Examples: 55, Score: record.TaskScore{Accuracy: 0.8, Interval: [2]float64{0.7, 0.9}}}
	run.Task.Before, run.Task.MajorityBaseline = &record.TaskScore{}, 0.1
	check("accuracy of 80.0% on 55 examples, from 0.0% before training (95% CI 70.0% to 90.0%; baseline 10.0%)")
	run.Task.Graded = &record.GradedScore{Metric: ChrF, Value: 41.5, Baseline: 30, Before: new(20.0)}
	check("chrF of 41.5 on 55 examples, from 20.0 before training (baseline 30.0)")
}

func TestGradeNamesTheFailure(t *testing.T) {
	labels := Grader{IsLabel: func(s string) bool { return s == "spam" || s == "ham" }}
	items := Grader{Metric: ItemF1}
	const sentence = "The cat sat on the mat."
	for _, c := range []struct {
		grader          Grader
		want, got, have string
	}{
		{labels, "spam", "ham", "0.00 wrong label [] []"},
		{labels, "spam", "eggs", "0.00 unknown label [] []"},
		{labels, "spam", "", "0.00 empty reply [] []"},
		{items, `["a", "b", "b"]`, `["b"]`, `0.50 missing items ["a" "b"] []`},
		{items, `{"x": [1.50]}`, `{"x": [1.5, -0.02, 300]}`, `0.50 extra items [] [x: -0.02 x: 300]`},
		{items, `[{"k": "<a>"}]`, `[{"k": "b"}]`, `0.00 wrong items [{"k":"<a>"}] [{"k":"b"}]`},
		{items, `["a", "b"]`, `["b", "a"]`, "1.00 other order [] []"},
		{items, `["a"]`, `["a"`, "0.00 invalid JSON [] []"},
		{Grader{}, `{"a": {"b": 1}, "c": 2}`, `{"c": 2.0, "a": {"b": 3}}`, "0.00 wrong fields [a.b: 1] [a.b: 3]"},
		{Grader{}, `<tool_call>{"name": "f", "arguments": {}}</tool_call>`, "No.", "0.00 no call [] []"},
		{Grader{Metric: ChrF}, sentence, "Qzq", "0.00 too short [] []"},
		{Grader{Separator: ", "}, "name[A], area[B]", "name[A], area[C]", "0.00 wrong items [area[B]] [area[C]]"},
		{Grader{Separator: ";"}, "a; b", "b", "0.00 missing items [a] []"},
		{Grader{Metric: BoxF1}, `[{"bbox_2d": [0, 0, 9, 9]}]`, `[{"bbox_2d": [0, 0, 9, 8]}]`, "1.00  [] []"},
	} {
		g := c.grader.Grade(rowOf(c.want), Parse(c.got), false, c.want == sentence)
		if have := fmt.Sprintf("%.2f %s %v %v", g.Score, g.Failure, g.Missing, g.Extra); have != c.have {
			t.Errorf("%s for %s: got %s, want %s", c.got, c.want, have, c.have)
		}
	}
}

func rowOf(want string) Row { return Row{Want: Parse(want), References: []string{want}} }

func TestRowChrFEqualsThatOfACorpusOfOne(t *testing.T) {
	const want, got = "The cat sat on the mat.", "A cat sat on a hat."
	corpus, _ := CompareTexts(references(want), []string{got})
	if g := (Grader{Metric: ChrF}).Grade(rowOf(want), Parse(got), false, true); g.Score != corpus.ChrF || g.Failure != OtherWording {
		t.Errorf("got %+v, want %g", g, corpus.ChrF)
	}
}

func TestMarkDifferenceMarksWholeWords(t *testing.T) {
	a, b := MarkDifference("born in 1952 in Oslo", "born in 1962 in Oslo")
	if a != (Marked{"born in ", "1952", " in Oslo"}) || b.Changed != "1962" {
		t.Errorf("got %q and %q", a, b)
	}
}

func TestShortenedTextsStillDiffer(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 43))
	words := []string{"a", "ab ", "é", "è", "日本", " ", "{", "longword"}
	text := func(n int) (s string) {
		for range random.IntN(n) {
			s += words[random.IntN(len(words))]
		}
		return s
	}
	for range 2000 {
		start, end := text(200), text(200)
		a, b := start+text(4)+end, start+text(4)+end
		x, y := MarkDifference(a, b)
		if x.Before+x.Changed+x.After != a || y.Before+y.Changed+y.After != b || !utf8.ValidString(x.Changed) {
			t.Fatalf("%q and %q are split as %q and %q", a, b, x, y)
		}
		shortA, shortB := x.Shorten(160).String(), y.Shorten(160).String()
		if a != b && strings.TrimPrefix(shortA, "…") == strings.TrimPrefix(shortB, "…") || utf8.RuneCountInString(shortA) > 162 {
			t.Fatalf("%q and %q become %q and %q", a, b, shortA, shortB)
		}
	}
}

func TestItemSeparatorTellsListsFromSentences(t *testing.T) {
	for want, answers := range map[string][]string{
		", ": {"name[A], area[B]", "name[A], area[C], food[D]", "name[E], area[C], food[D]", "name[E], area[B]"},
		";":  {"Oslo, Norway; Rome", "Rome; Bern", "Bern; Oslo, Norway"},
		"":   {"Sure, the fee is waived.", "Sure, it ships today.", "Sure, try again later."},
	} {
		if got := ItemSeparator(slices.Values(answers)); got != want {
			t.Errorf("%q: got %q, want %q", answers, got, want)
		}
	}
}
