package task

import (
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/decode"
)

// scriptedReply generates text and a stop token for example i. Each token has a log-probability of −1.
func scriptedReply(task *Task, i int, text string) reply {
	limit := task.commonLimit(task.format)
	tracker := task.newTracker(task.format, limit, task.examples[i])
	stop, _ := task.tok.EndOfText()
	var r decode.Reply
	for _, id := range append(task.tok.Encode(nil, text), stop) {
		r.IDs = append(r.IDs, id)
		r.LogProb--
		if id == stop {
			r.Finish = decode.Stop
		} else if tracker.add(task.tok.TokenBytes(id)) {
			r.Finish = decode.Complete
			break
		}
	}
	return task.splitReply(task.format, limit, task.examples[i], r)
}

func TestRepliesRunToTheStopTokenOrCommonLimit(t *testing.T) {
	for _, c := range []struct {
		chat                 bool
		answer, text, scored string
		want                 wholeReply
	}{
		{false, "yes", "yes", "yes", wholeReply{"yes", -4, false}},
		{false, "yes", "yes\n\n", "yes\n", wholeReply{"yes\n\n", -6, false}},
		{false, "yes", "yes\nno", "yes\n", wholeReply{"yes\nn", -5, true}},
		{true, "yes", "yes\nno", "yes\nno", wholeReply{"yes\nno", -7, false}},
		{true, "yes", "yes and no", "yes and", wholeReply{"yes and", -7, true}},
		{false, "[1]", "[2]\nmore", "[2]\n", wholeReply{"[2]\nm", -5, true}},
	} {
		task, err := newTask(t, "{}", Options{}, c.answer, c.answer)
		must(t, err)
		task.examples[0].Chat = c.chat
		if got := scriptedReply(task, 0, c.text); got.text != c.scored || got.whole != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestWholeChatReplyIsScored(t *testing.T) {
	for text, right := range map[string]bool{"gold": true, " gold\n": true, "gold\nNo, it is tin.": false, "gold\n\n\n\n\n\nNo": false} {
		for _, chat := range []bool{true, false} { // after a plain prompt, further lines are a base model's next example
			task, err := newTask(t, "{}", Options{}, "gold")
			must(t, err)
			task.examples[0].Chat = chat
			if saved := task.Replies(task.compare([]reply{scriptedReply(task, 0, text)}))[0]; saved.Correct != (right || !chat) {
				t.Errorf("%q with chat = %v: got %+v", text, chat, saved)
			}
		}
	}
}

func TestConfidenceIsIndependentOfExpectedAnswer(t *testing.T) {
	for _, timeLimited := range []bool{false, true} {
		answers := []string{"a", "42", "[1]", "b", "c", "d", "e", strings.Repeat("long ", 9)}
		task, err := newTask(t, "{}", Options{}, answers...)
		must(t, err)
		if timeLimited {
			task.LimitReplies()
		}
		for _, text := range []string{"a", "a\nb", "[1]\nb", strings.Repeat("x", 40), strings.Repeat("x", 100), strings.Repeat("x", 200)} {
			want := scriptedReply(task, 0, text).whole
			for i, answer := range answers {
				if got := scriptedReply(task, i, text).whole; got.confidence() != want.confidence() || !timeLimited && got != want {
					t.Errorf("time limit = %v, expected answer %q: got %+v, want %+v", timeLimited, answer, got, want)
				}
			}
		}
	}
}

func TestConfidenceTableAndOrderOfWrongAnswers(t *testing.T) {
	task, _ := numberedTask(t, 6, func(int) string { return "a" })
	var replies []reply
	for i, p := range []float64{1, 0.3, 0.95, 0.6, 0.85, 0.97} {
		replies = append(replies, reply{text: "bbbaaa"[i : i+1], whole: wholeReply{logProb: float32(math.Log(p)), cutOff: i == 0}})
	}
	o := task.compare(replies)
	o.wrong = task.mostConfident(o, []int{0, 1, 2})
	var printed strings.Builder
	Print(task.Result(nil, o, 0), func(format string, args ...any) { fmt.Fprintf(&printed, format+"\n", args...) })
	for _, want := range []string{`
  f:3: "q"
    expected "a", got "b" (probability 0.950)
  f:2: "q"
    expected "a", got "b" (probability 0.300)
  f:1: "q"
    expected "a", got "b" (cut off)
`, `
Accuracy by confidence (1 row cut off, and below every threshold):
  probability  rows  share  accuracy  95% CI
  above 0.5    4     66.7%  75.0%     30.1 to 95.4
  above 0.8    3     50.0%  66.7%     20.8 to 93.9
  above 0.9    2     33.3%  50.0%     9.5 to 90.5
  above 0.99   0     0.0%   -         -
`} {
		if !strings.Contains(printed.String(), want) {
			t.Errorf("got\n%swhich lacks%s", &printed, want)
		}
	}
	if bin := o.details.Confidence.Bins[4]; bin.Examples != 2 || math.Abs(*bin.MeanProbability-0.96) > 1e-6 {
		t.Errorf("the bin above 0.9 is %+v", bin)
	}
	if got := task.DecodeOutcome(task.EncodeOutcome(o)).Score(); !reflect.DeepEqual(got, o.Score()) {
		t.Errorf("a checkpoint restores %+v, want %+v", got, o.Score())
	}
}

func TestSentencesGetNoConfidenceTable(t *testing.T) {
	task, answers := numberedTask(t, 6, sentence)
	if got := scoreReplies(task, answers...).details.Confidence; got != nil {
		t.Errorf("got %+v", got)
	}
}
