package task

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// numberedTask returns a task with distinct prompts, whose answers are format(i).
func numberedTask(t *testing.T, n int, format func(int) string) (_ *Task, answers []string) {
	for i := range n {
		answers = append(answers, format(i))
	}
	task, err := newTask(t, "{}", Options{}, answers...)
	must(t, err)
	for i := range task.examples {
		task.examples[i].PromptIDs = []int32{int32(i), 1}
	}
	return task, answers
}

func sentence(i int) string { return fmt.Sprintf("Boat %d leaves pier %d at noon.", 37*i, 91*i) }

func sparseList(i int) string {
	if i%5 > 0 {
		return "[]"
	}
	return fmt.Sprintf(`["lot %d"]`, i)
}

func TestChrFReadsChatRepliesBeyondTheFirstLine(t *testing.T) {
	for chat, want := range map[bool]string{true: "Here it is:\n" + sentence(0), false: "Here it is:"} {
		task, _ := numberedTask(t, 2, sentence)
		for i := range task.examples {
			task.examples[i].Chat = chat
		}
		o := scoreReplies(task, "Here it is:\n"+sentence(0), sentence(1)+"\nAnything else?")
		if o.answers[0].text != want || !slices.Equal(o.correct, []bool{false, !chat}) || (o.details.Text.ChrF > 90) != chat {
			t.Errorf("chat = %v: got %+v, correct = %v and %+v", chat, o.answers, o.correct, o.details.Text)
		}
	}
}

func TestScoresSuitTheAnswers(t *testing.T) {
	for _, c := range []struct {
		answer func(int) string
		graded string
		chrF   bool
	}{
		{sentence, "chrF", true},
		{func(i int) string { return fmt.Sprintf("船在%d点离开港口了。", i) }, "chrF", true},
		{func(i int) string { return fmt.Sprint("pier ", i) }, "", true},
		{func(i int) string { return []string{"yes", "no"}[i%2] }, "", false},
		{func(i int) string { return fmt.Sprint(37 * i) }, "", false},
		{func(i int) string { return fmt.Sprintf("It is one more than that.\n#### %d", i) }, "", false},
		{sparseList, "item F1", false},
		{func(i int) string { return fmt.Sprintf("['lot %d', 'fig']", i) }, "item F1", false},
		{func(i int) string { return fmt.Sprintf(`{"lot": %d, "tags": ["fig"]}`, i) }, "", false},
	} {
		task, answers := numberedTask(t, 10, c.answer)
		r := task.Result(nil, scoreReplies(task, answers...), 0)
		if task.graded != c.graded || (r.Graded != nil) != (c.graded != "") || (r.Score.Text != nil) != c.chrF || r.Score.Repeated != nil {
			t.Errorf("%q: graded by %q, with %+v", answers[0], task.graded, r.Score.TaskDetails)
		}
	}
}

func TestShortAliasesAreScoredByAccuracy(t *testing.T) {
	task, err := newTask(t, "{}", Options{Aliases: true}, `["the north pier", "pier 1"]`, `["the old south pier"]`)
	must(t, err)
	r := task.Result(nil, scoreReplies(task, "pier 1", "pier 2"), 0)
	if r.Score.Correct != 1 || r.Graded != nil || r.Score.Lists != nil {
		t.Errorf("got %+v", r)
	}
}

func TestGradedScoreSurvivesACheckpoint(t *testing.T) {
	task, answers := numberedTask(t, 12, sentence)
	var initial, tuned []string
	for i, answer := range answers {
		initial, tuned = append(initial, answer[:3+i]), append(tuned, answer[:len(answer)-1-i%3])
	}
	before, after := scoreReplies(task, initial...), scoreReplies(task, tuned...)
	r := task.Result(before, after, 0)
	g := r.Graded
	if r.Score.Correct != 0 || r.Change.SameReplies || r.DistinctPrompts != 12 || g.Interval[0] <= g.Baseline || g.ChangeInterval[0] <= 0 {
		t.Errorf("got %+v, with %+v", r, g)
	}
	if resumed := task.Result(task.DecodeOutcome(task.EncodeOutcome(before)), after, 0); !reflect.DeepEqual(resumed, r) {
		t.Errorf("after a checkpoint: got %+v, want %+v", resumed, r)
	}
	if same := task.Result(task.DecodeOutcome(task.EncodeOutcome(after)), after, 0); !same.Change.SameReplies {
		t.Error("equal replies count as changed")
	}
}

// For a mean, the jackknife gives Student's t interval.
func TestJackknifeOfAMean(t *testing.T) {
	task, _ := numberedTask(t, 10, sentence)
	var influence []float32
	for i := range 10 {
		influence = append(influence, (float32(i)-4.5)/9)
	}
	if got := task.jackknife(4.5, influence); math.Abs(got[0]-2.334) > 0.005 || math.Abs(got[1]-6.666) > 0.005 {
		t.Errorf("got %v, want [2.334, 6.666]", *got)
	}
	for i := range task.examples {
		task.examples[i].PromptIDs[0] %= 4
	}
	if got := task.jackknife(4.5, influence); got != nil {
		t.Errorf("got %v for four distinct prompts", *got)
	}
}

func TestRepeatedReplyWarning(t *testing.T) {
	rare := func(i int) string { return map[bool]string{true: "yes", false: "no"}[i == 0] }
	for _, c := range []struct {
		answer, reply func(int) string
		warned        bool
	}{
		{sparseList, func(i int) string { return "[" + strings.Repeat(" ", i%2) + "]" }, true},
		{sparseList, sparseList, false},
		{rare, rare, false},
		{rare, func(int) string { return "no" }, true},
		{func(int) string { return "no" }, func(int) string { return "yes" }, false},
	} {
		task, answers := numberedTask(t, 20, c.answer)
		_, replies := numberedTask(t, 20, c.reply)
		var out strings.Builder
		Print(task.Result(nil, scoreReplies(task, replies...), 0), func(format string, args ...any) { fmt.Fprintf(&out, format+"\n", args...) })
		if strings.Contains(out.String(), "warning: 20 of 20 replies are") != c.warned {
			t.Errorf("%q for %q:\n%s", replies, answers, &out)
		}
	}
}

func TestLimitedRepliesFollowTheExpectedLength(t *testing.T) {
	task, answers := numberedTask(t, 20, sparseList)
	task.LimitReplies()
	_, _, reply, tuned := task.Sizes()
	endless := scoreReplies(task, slices.Repeat([]string{strings.Repeat("[1", 200)}, 20)...)
	if got := len(endless.replies[1].text); got > reply || reply > 50 || tuned > 10 {
		t.Errorf("the budget is %d tokens before and %d after training, and a reply has %d", reply, tuned, got)
	}
	if o := scoreReplies(task, answers...); o.Score().Correct != 20 {
		t.Errorf("the limit cuts right replies: %+v", o.answers)
	}
}
