package task

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

func TestSelfCheckFindsShortcuts(t *testing.T) {
	for _, c := range []struct{ message, answer, want string }{
		{"From 3 and 7, make N", "N", "repeating the prompt"},
		{"Make N from 3 and 7.", "N", "copying a number"},
		{"What is N minus N?", "0", `always answering "0"`},
		{"Name a number.", "N", "do not accept each other's answers"},
		{"What is ten times N?", "N0", ""},
	} {
		var questions []data.Question
		for i := range 20 {
			fill := strings.NewReplacer("Name", "Name", "N", fmt.Sprint(10+i)).Replace
			questions = append(questions,
				data.Question{UserText: fill(c.message), PromptIDs: []int32(fill(c.message)), Answer: fill(c.answer)})
		}
		s, _ := newScorer(t, Options{Marker: score.LastNumber}, questions...)
		var got string
		s.SelfCheck().Warn(func(format string, args ...any) { got += fmt.Sprintf(format, args...) })
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestEquivalentReplies(t *testing.T) {
	const fruit = "Which?\n\nA. fig\nB. plum\nC. pear"
	boxed, phrase := Options{Marker: score.Boxed}, Options{Marker: score.Phrase}
	for _, c := range []struct {
		options                       Options
		message, answer, right, wrong string
	}{
		{Options{}, fruit, "B", "plum", "fig"},
		{boxed, fruit, "B", `\boxed{\text{plum}}`, `\boxed{C. plum}`},
		{boxed, "(A) 2 (B) 0.5", "B", `\boxed{\frac12}`, `\boxed{2}`},
		{boxed, "(A) 1/2 (B) 0.5", "B", `\boxed{B}`, `\boxed{0.5}`},
		{boxed, "(A) 5 km (B) 5 cm", "B", `\boxed{5 cm}`, `\boxed{5}`},
		{boxed, "A. B\nB. A", "B", `\boxed{B}`, `\boxed{A}`},
		{phrase, fruit, "B", "The answer is:\n\\[\n\\boxed{B}\n\\]", "The answer is (B) or (C)."},
		{phrase, "", "42", "The answer is 42. Step 3 shows it.", "The answer isn't 42."},
		{Options{Marker: score.Phrase}, "", "B", "The answer is plum. The answer is (B).", "The answer is (B). The answer is (C)."},
		{phrase, "", "lamp", `The answer is "lamp".`, `The answer is "lamp" or "lump".`},
		{phrase, "", "5", "The answer is 5.", `The answer is "5".`},
		{phrase, "", `"lamp"`, `The answer is "lamp".`, "The answer is lamp."},
		{phrase, "", "yes", "The answer is Yes, cork floats.", "The answer is yes, or no."},
		{phrase, "", "No", "The answer is no because it sinks.", "The answer is No. Wait, it floats."},
		{phrase, "", "Rome", "The answer is Rome, because it is older.", "The answer is Rome, Georgia."},
		{phrase, fruit, "B", "The answer is B, plum.", "The answer is B, C, and A."},
		{Options{Marker: score.Line}, "", "Rome", "Answer: `Rome`", "Answer: `Rome`, `Oslo`"},
		{Options{Aliases: true}, "", `[["May 2", "2 May"], []]`, "2 May", "[]"},
	} {
		s, _ := newScorer(t, c.options, data.Question{UserText: c.message, Answer: c.answer})
		x := s.example(s.answered[0])
		if right, wrong := s.task.isRight(x, c.right), s.task.isRight(x, c.wrong); !right || wrong {
			t.Errorf("%+v: got %t and %t", c, right, wrong)
		}
	}
}

func TestQualifiedLabelIsNoExplanation(t *testing.T) {
	s, _ := newScorer(t, Options{Marker: score.Phrase}, data.Question{Answer: "Yes"}, data.Question{Answer: "Yes, if it is dry"})
	if s.task.isRight(s.example(s.answered[0]), "The answer is Yes, if it is dry.") {
		t.Error("another label is right")
	}
}

func TestOverlap(t *testing.T) {
	const cat, half = `{"bbox_2d": [0, 0, 10, 10], "label": "cat"}`, `{"bbox_2d": [0, 0, 10, 5], "label": "cat"}`
	s, prompts := newScorer(t, Options{}, data.Question{Answer: cat, Chat: true})
	for reply, want := range map[string]float64{
		cat:                                   1,
		half:                                  0.5,
		cat + "\n" + cat:                      0.5,
		strings.Replace(cat, "cat", "dog", 1): 0,
		"<think>" + cat:                       0,
	} {
		if got := *s.Overlap(prompts[0], decode.Reply{IDs: s.task.tok.Encode(nil, reply), Finish: decode.Complete}); got != want {
			t.Errorf("%s: got %g, want %g", reply, got, want)
		}
	}
	s.task.examples = []example{s.example(prompts[0])}
	s.task.chooseScores()
	d := s.task.compare([]reply{{text: half + half}}).details
	if s.task.graded != score.BoxF1 || d.Boxes.Precision != 0.5 || d.Boxes.Recall != 1 || d.Boxes.MeanIoU != 0.5 {
		t.Errorf("got %+v", d.Boxes)
	}
}

func TestTrainedAnswersShowLabels(t *testing.T) {
	for _, known := range []map[string]int{nil, {"lost card": 9, "top up": 9, "refund": 9}} {
		s, prompts := newScorer(t, Options{}, data.Question{Answer: "lost card"}, data.Question{Answer: "top up"})
		s.task.examples = []example{s.example(prompts[0]), s.example(prompts[1])}
		s.task.known = known
		s.task.chooseScores()
		d := s.task.compare([]reply{{text: "lost card"}, {text: "refund"}}).details
		if isLabels := d.Labels != nil && d.Labels.Unknown == 0 && d.Text == nil; isLabels != (known != nil) {
			t.Errorf("with %v, got %+v", known, d)
		}
	}
}
