package task

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// newTask builds a task with a byte tokenizer and one example per answer.
func newTask(t *testing.T, row string, o Options, answers ...string) (*Task, error) {
	tok, err := tokenizer.Train(func(yield func(string, error) bool) { yield("a", nil) }, tokenizer.Options{VocabSize: 257})
	if err != nil {
		t.Fatal(err)
	}
	return New(func(yield func(data.Question, error) bool) {
		for i, answer := range answers {
			if !yield(data.Question{Where: fmt.Sprint("f:", i+1), Prompt: "q", PromptIDs: []int32{1}, Answer: answer, Row: row}, nil) {
				return
			}
		}
	}, tok, o)
}

func TestAnswerFormIsChosenForTheWholeFile(t *testing.T) {
	for _, row := range []string{`{"choices": ["2", "7", "1"]}`, `{"choices": "[\"2\", \"7\", \"1\"]"}`} {
		for answers, want := range map[string][2]int{"2 7": {0, 1}, "2 0": {2, 0}, "C b": {2, 1}} {
			task, err := newTask(t, row, Options{}, strings.Fields(answers)...)
			if err != nil {
				t.Fatal(err)
			}
			if got := [2]int{task.examples[0].correct, task.examples[1].correct}; got != want {
				t.Errorf("answers %q select %v, want %v", answers, got, want)
			}
		}
	}
}

func TestInvalidRows(t *testing.T) {
	for _, c := range []struct{ row, answers, want string }{
		{`{"choices": ["x", "y"]}`, "0,1,2", `f:3: the answer "2" names none of the 2 choices`},
		{`{"choices": "x|y"}`, "x", `f:1: "choices" must be a JSON list`},
		{`{"choices": ["x", " "]}`, "x", "f:1: a choice is empty"},
		{`{}`, "x, ", "f:2: the prompt or the answer is empty"},
	} {
		if _, err := newTask(t, c.row, Options{}, strings.Split(c.answers, ",")...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("error = %v, want %q", err, c.want)
		}
	}
}

func TestLimitSamplesTheWholeFile(t *testing.T) {
	sorted := strings.Fields(strings.Repeat("a ", 500) + strings.Repeat("b ", 500))
	task, err := newTask(t, "{}", Options{Limit: 100}, sorted...)
	if err != nil {
		t.Fatal(err)
	}
	if len(task.examples) != 100 || task.majorityBaseline() > 0.65 {
		t.Errorf("%v, of which %v share an answer", task, task.majorityBaseline())
	}
}

func TestChoicesArePackedWithOnlyTheChoiceAsTargets(t *testing.T) {
	task := &Task{examples: []example{
		{PromptIDs: []int32{1, 5, 6}, choices: []choice{{ids: []int32{7}}}},
		{PromptIDs: []int32{1, 2, 3}, choices: []choice{{ids: []int32{4, 5}}, {ids: []int32{6}}}},
	}}
	for depth, want := range map[int]string{
		0: "[1 2 3 4 1 2 3 0] [-1 -1 4 5 -1 -1 6 -1] [0 0 0 0 4 4 4 7] [0 1 2 3 0 1 2 0] [4 4 4 4 7 7 7]",
		2: "[1 2 3 4 3 5 6 0] [-1 -1 4 5 6 -1 7 -1] [0 0 0 0 0 0 0 7] [0 1 2 3 2 1 2 0] [7 5 4 4 5 7 7]",
	} {
		p := pack.NewPack(8)
		p.End = make([]int32, 8)
		p.Pad(0, 0)
		write(p, task.pack(8, depth)[0])
		if got := fmt.Sprint(p.IDs, p.Targets, p.Start, p.Pos, p.End[:7]); got != want {
			t.Errorf("depth %d: ids, targets, starts, positions and ends = %s, want %s", depth, got, want)
		}
	}
}

func TestConfidenceIntervals(t *testing.T) {
	before := slices.Concat(slices.Repeat([]bool{true}, 5), make([]bool, 95))
	after := slices.Concat(make([]bool, 80), slices.Repeat([]bool{true}, 20))
	change := score.PairedChange(before, after)
	if change.Improved != 20 || change.Regressed != 5 || change.Difference != 0.15 {
		t.Errorf("change = %+v", change)
	}
	for _, c := range []struct{ got, want [2]float64 }{
		{stats.Wilson(81, 263), [2]float64{0.2553, 0.3662}},
		{stats.Wilson(0, 20), [2]float64{0, 0.1611}},
		{change.Interval, [2]float64{0.0533, 0.2408}},
	} {
		if math.Abs(c.got[0]-c.want[0]) > 1e-4 || math.Abs(c.got[1]-c.want[1]) > 1e-4 {
			t.Errorf("interval %.4f, want %.4f", c.got, c.want)
		}
	}
}

func TestFingerprintCoversImageContentNotIDs(t *testing.T) {
	fingerprint := func(first int32, content byte) string {
		image := data.Image{FirstID: first, Rows: 1, Columns: 2, Hash: [32]byte{content}}
		q := data.Question{PromptIDs: []int32{7, first, first + 1, 8}, Images: []data.Image{image}}
		return string((&Task{examples: []example{{Question: q}}}).Fingerprint())
	}
	if fingerprint(300, 1) != fingerprint(400, 1) {
		t.Error("the fingerprint depends on an image's ids")
	}
	if fingerprint(300, 1) == fingerprint(300, 2) {
		t.Error("the fingerprint ignores an image's content")
	}
}

// Checkpoints store fingerprints of this text.
func TestFormatIDsMatchesFmt(t *testing.T) {
	for _, ids := range [][]int32{nil, {0}, {248319, -1, 7}} {
		if got, want := formatIDs(ids), fmt.Sprint(ids); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestCodesAreComparedAsText(t *testing.T) {
	for _, c := range []struct {
		answers, reply string
		equal          bool
	}{
		{"3.10 3.9 3.11", "3.1", false},
		{"1e5 ff a3", "100000", false},
		{"100000 ff a3", "1e5", false},
		{"3.10 3.90 3.11", "3.1", true},
		{"1e5 25 3e2", "100000", true},
		{"0.5 2a 3ab", "0.50", true},
	} {
		for _, marker := range []score.Marker{"", score.Boxed} {
			task, err := newTask(t, "{}", Options{Marker: marker}, slices.Repeat(strings.Fields(c.answers), 4)...)
			if err != nil {
				t.Fatal(err)
			}
			if got := score.Match(task.examples[0].want, score.Parse(c.reply)); got != c.equal {
				t.Errorf("answers %s, marker %q: the reply %s matches: %t", c.answers, marker, c.reply, got)
			}
		}
	}
}

func TestEmptyAnswerExpectsAnEmptyReply(t *testing.T) {
	task, err := newTask(t, "{}", Options{EmptyAnswers: true}, " ", "Add them.\n#### 4")
	if err != nil {
		t.Fatal(err)
	}
	if want := task.examples[0].want; !score.Match(want, score.Parse("")) || score.Match(want, score.Parse("4")) {
		t.Error("the empty answer must match only an empty reply")
	}
	if got := task.examples[1].Answer; got != "4" {
		t.Errorf("the other answer is %q, want 4", got)
	}
	if _, err := newTask(t, "{}", Options{EmptyAnswers: true}, "", ""); err == nil {
		t.Error("a task without any answer was accepted")
	}
}

func TestSavedRepliesAreNotExpectedAnswers(t *testing.T) {
	const row = `{"expected": "spam", "reply": "ham", "answer": "ham", "correct": false, "cut_off": false, "failure": "wrong label"}`
	for answer, rejected := range map[string]bool{"ham": true, "spam": false} {
		if _, err := newTask(t, row, Options{}, answer); (err != nil) != rejected {
			t.Errorf("with the answer %q: error = %v", answer, err)
		}
	}
}
