package task

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

const copyRows = 12

func texts(format func(int) string) (all []string) {
	for i := range copyRows {
		all = append(all, format(i))
	}
	return all
}

func questionTask(t *testing.T, o Options, question, answer func(int) string) *Task {
	tok, err := tokenizer.Train(func(func(string, error) bool) {}, tokenizer.Options{VocabSize: 257})
	must(t, err)
	task, err := New(func(yield func(data.Question, error) bool) {
		for i := range copyRows {
			if !yield(data.Question{UserText: question(i), PromptIDs: []int32{int32(i), 1}, Answer: answer(i), Chat: true, Row: "{}"}, nil) {
				return
			}
		}
	}, tok, o)
	must(t, err)
	return task
}

// words returns three words that no other i has.
func words(i int) string {
	return fmt.Sprintf("%[1]c%[2]c%[1]cer %[2]c%[1]c%[1]c%[2]c %[1]c%[1]c%[2]c%[2]c%[1]c", 'a'+i, 'z'-i)
}
func fluent(i int) string    { return words(i) + " left " + words(i+12) + "?" }
func disfluent(i int) string { return words(i) + " came, no, left " + words(i+12) + "?" }

func TestInputExcludesTheInstruction(t *testing.T) {
	for name, question := range map[string]func(int) string{
		"none":       disfluent,
		"paragraph":  func(i int) string { return "Remove the slips.\n\n" + disfluent(i) },
		"same line":  func(i int) string { return "Please tidy up " + disfluent(i) },
		"around":     func(i int) string { return "Text: " + disfluent(i) + "\nFluent text:" },
		"after":      func(i int) string { return disfluent(i) + "\n\nRemove the slips." },
		"varied":     func(i int) string { return []string{"Fix this: ", "Make it fluent: "}[i%2] + disfluent(i) },
		"varied end": func(i int) string { return disfluent(i) + []string{"\nFix this.", "\nTidy up!"}[i%2] },
	} {
		task := questionTask(t, Options{}, question, fluent)
		if got := task.examples[3].input; got != disfluent(3) || task.graded != score.EditF1 {
			t.Errorf("%s: the input is %q, and the headline %q", name, got, task.graded)
		}
	}
}

func TestCopyCannotWinTheHeadline(t *testing.T) {
	question := func(i int) string { // a third of the rows need no edit
		if i%3 == 0 {
			return fluent(i)
		}
		return disfluent(i)
	}
	task := questionTask(t, Options{}, question, fluent)
	copied := scoreReplies(task, texts(question)...)
	r := task.Result(nil, copied, 0)
	accuracy, h := score.AccuracyOf(r), score.TaskHeadline(r)
	if h.Metric != score.EditF1 || h.Value != 0 || r.Copy[score.ChrF] != r.Score.Text.ChrF || r.Score.Text.ChrF < 85 ||
		accuracy.BaselineReply != record.CopiedInput || accuracy.BeatsBaseline() || r.Score.Edits.Unchanged != copyRows {
		t.Errorf("a copy has the %v, and %+v", h, r)
	}
	if rows := task.Replies(copied); rows[0].Failure != "" || rows[1].Failure != score.Unchanged || rows[1].Score != 0 {
		t.Errorf("a copy's rows are %+v", rows[:2])
	}
	// It fixes half of the rows that need it and garbles the others, so its chrF is below the copy's.
	useful := texts(func(i int) string { return []string{fluent(i), fluent(i), "I do not know that."}[i%3] })
	r = task.Result(copied, scoreReplies(task, useful...), 0)
	if g := r.Graded; g.Value != 0.5 || *g.Before != 0 || g.Baseline > 0.05 ||
		g.ChangeInterval[0] <= 0 || r.Score.Text.ChrF > r.Copy[score.ChrF] {
		t.Errorf("a useful model has %+v and %+v", g, r.Score.Text)
	}
	partial := task.Replies(scoreReplies(task, texts(func(i int) string { return strings.TrimSuffix(fluent(i), "?") + "!" })...))
	if partial[0].Score != 0 || partial[1].Score <= 0 || partial[1].Score >= 1 {
		t.Errorf("a needless edit scores %v alone, and %v beside the right one", partial[0].Score, partial[1].Score)
	}
}

func TestHeadlineFollowsTheRows(t *testing.T) {
	rating := func(i int) string { return fmt.Sprintf("%.1f", 0.2+0.4*float64(i)) }
	firstWord := func(i int) string { return strings.Fields(words(i))[0] }
	for name, c := range map[string]struct {
		question, answer func(int) string
		metric           string
		baseline         record.BaselineReply
	}{
		"sentences": {words, sentence, score.ChrF, record.ConstantReply},
		"echo":      {fluent, fluent, score.ChrF, record.CopiedInput},
		"spelling":  {func(i int) string { return firstWord(i) + strings.Repeat("x", i%2) }, firstWord, score.EditF1, record.ConstantReply},
		"labels":    {words, func(i int) string { return fmt.Sprint(i % 3) }, score.Accuracy, record.ConstantReply},
		"ratings":   {words, rating, score.RSquared, record.ConstantReply},
		"stars":     {words, func(i int) string { return []string{"2.5", "3.0", "3.5", "4.5", "3.5", "4.0"}[i%6] }, score.RSquared, record.ConstantReply},
		"codes":     {words, func(i int) string { return []string{"401.9", "414.01", "428.1", "584.9"}[i%4] }, score.Accuracy, record.ConstantReply},
		"rare codes": {
			words, func(i int) string { return fmt.Sprint(250+7*i, []string{".00", ".9", ".31", ".4"}[i%4]) }, score.Accuracy, record.ConstantReply,
		},
		"solutions": {words, func(i int) string { return fmt.Sprintf(`%s So it is \boxed{%d}.`, sentence(i), i) }, score.Accuracy, record.ConstantReply},
		"rankings":  {words, func(i int) string { return []string{"[1, 2, 3]", "[2, 1, 3]", "[3, 2, 1]"}[i%3] }, score.Accuracy, record.ConstantReply},
		"sorting": {
			func(i int) string { return fmt.Sprintf("%s: [%d, %d] %[1]s", words(i), 100+i, i) },
			func(i int) string { return fmt.Sprintf("[%d, %d]", i, 100+i) }, score.Accuracy, record.ConstantReply,
		},
		"extraction": {func(i int) string { return words(i) + " costs " + rating(i) + " " + words(i) }, rating, score.Accuracy, record.ConstantReply},
		"arithmetic": {func(i int) string { return fmt.Sprintf("%d * 0.40 + 1/5", i) }, rating, score.Accuracy, record.ConstantReply},
	} {
		task := questionTask(t, Options{}, c.question, c.answer)
		for _, reply := range []func(int) string{c.answer, c.question} {
			h := score.TaskHeadline(task.Result(nil, scoreReplies(task, texts(reply)...), 0))
			if h.Metric != c.metric || h.BaselineReply != c.baseline {
				t.Errorf("%s: got the %v, against %s", name, h, h.BaselineReply)
			}
		}
	}
}

func TestItemF1CountsOrderUnlessListsAreSets(t *testing.T) {
	list := func(order ...int) func(int) string {
		return func(i int) string {
			return fmt.Sprintf(`["k%d", "k%d", "k%d"]`, 100+3*i+order[0], 100+3*i+order[1], 100+3*i+order[2])
		}
	}
	prose := func(i int) string { return fmt.Sprintf("%s K%d, K%d or K%d", words(i), 101+3*i, 102+3*i, 100+3*i) }
	for name, c := range map[string]struct {
		question func(int) string
		order    []int
		reversed float64
	}{
		"recommendations":  {words, []int{1, 2, 0}, 1.0 / 3},
		"ranking of names": {prose, []int{2, 0, 1}, 1.0 / 3},
		"sorting of names": {prose, []int{0, 1, 2}, 1.0 / 3},
		"extraction":       {prose, []int{1, 2, 0}, 1},
		"sorted tags":      {words, []int{0, 1, 2}, 1},
	} {
		task := questionTask(t, Options{}, c.question, list(c.order...))
		slices.Reverse(c.order)
		o := scoreReplies(task, texts(list(c.order...))...)
		r := task.Result(nil, o, 0)
		if h := score.TaskHeadline(r); h.Metric != score.ItemF1 || h.Value != c.reversed || task.Replies(o)[0].Score != c.reversed {
			t.Errorf("%s: reversed lists have the %v, want %v", name, h, c.reversed)
		}
		if s := r.Score.Lists; max(s.F1, s.AnyOrderF1) != 1 || s.Baseline <= 0 || s.Baseline > 0.2 {
			t.Errorf("%s: got %+v", name, s)
		}
	}
}

func TestRegressionCreditsCloseReplies(t *testing.T) {
	rating := func(offset float64) func(int) string {
		return func(i int) string { return fmt.Sprintf("%.2f", offset+0.4*float64(i)) }
	}
	task := questionTask(t, Options{}, words, rating(0.25))
	before, after := scoreReplies(task, texts(words)...), scoreReplies(task, texts(rating(0.35))...)
	r := task.Result(task.DecodeOutcome(task.EncodeOutcome(before)), after, 0)
	g, s := r.Graded, r.Score.Numbers
	if r.Score.Correct != 0 || r.Score.Labels != nil || g.Interval[0] < 0.9 || g.Baseline != 0 || *g.Before > -1 ||
		g.ChangeInterval[0] <= 0 || math.Abs(s.MAE-0.1) > 1e-9 || s.Pearson < 0.999 || task.Replies(after)[0].Failure != score.TooHigh {
		t.Errorf("got %+v, with %+v", g, s)
	}
}

func TestEstimatesNearTheirInputKeepRSquared(t *testing.T) {
	value := func(offset float64) func(int) string {
		return func(i int) string { return fmt.Sprintf("%.1f", offset+5*float64(i)) }
	}
	task := questionTask(t, Options{}, value(10.2), value(10.4))
	r := task.Result(nil, scoreReplies(task, texts(value(13.4))...), 0)
	if g := r.Graded; g.Metric != score.RSquared || r.BaselineReply != record.CopiedInput || g.Baseline < 0.999 || g.Value >= g.Baseline {
		t.Errorf("got %+v, against a %s reply", g, r.BaselineReply)
	}
}

func TestAliasesAreReferencesOfChrF(t *testing.T) {
	task := questionTask(t, Options{Aliases: true}, words, func(i int) string { return fmt.Sprintf("[%q, %q]", sentence(i), fluent(i+1)) })
	r := task.Result(nil, scoreReplies(task, texts(func(i int) string { return []string{sentence(i), fluent(i + 1)}[i%2] })...), 0)
	if r.Score.Accuracy != 1 || r.Graded == nil || r.Graded.Metric != score.ChrF || r.Graded.Value != 100 {
		t.Errorf("got %+v, with %+v", r.Score, r.Graded)
	}
}

func TestCollapseShowsInTheTopShares(t *testing.T) {
	task := questionTask(t, Options{}, words, func(i int) string { return strings.Repeat("long text ", 1+i/2*4) + "here." })
	task.LimitReplies() // so the replies are cut off at different lengths
	replies := make([]reply, copyRows)
	for i := range replies {
		replies[i] = scriptedReply(task, i, strings.Repeat("_", 2000))
	}
	r := task.Result(nil, task.compare(replies), 0)
	if len(slices.CompactFunc(replies, func(a, b reply) bool { return a.text == b.text })) < 2 {
		t.Fatal("the replies have one length")
	}
	if r.Score.TopReplyShare != 1 || r.TopAnswerShare != 2.0/copyRows || r.Score.Repeated == nil {
		t.Errorf("got the shares %v and %v, and %v", r.Score.TopReplyShare, r.TopAnswerShare, r.Score.Repeated)
	}
}
