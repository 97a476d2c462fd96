package task

import (
	"fmt"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// scoreFirstReply scores a task about images, in which all replies but the first are the expected answers.
func scoreFirstReply(t *testing.T, question string, answers []string, first string) (graded string, d record.TaskDetails, iou float64) {
	var questions []data.Question
	var replies []reply
	for _, answer := range answers {
		questions = append(questions, data.Question{Answer: answer, UserText: question, Chat: true, Images: []data.Image{{}}})
		replies = append(replies, reply{text: answer})
	}
	replies[0].text = first
	s, prompts := newScorer(t, Options{}, questions...)
	iou = *s.Overlap(prompts[0], decode.Reply{IDs: s.task.tok.Encode(nil, first), Finish: decode.Complete})
	for _, p := range prompts {
		s.task.examples = append(s.task.examples, s.example(p))
	}
	s.task.chooseScores()
	return s.task.graded, s.task.compare(replies).details, iou
}

func TestBoxNeedsTheClassInItsProse(t *testing.T) {
	answers := []string{
		"I see a cat at [0, 0, 10, 10].", "I see a guide dog at [5, 5, 20, 20].", "There is a cat at [1, 1, 9, 9].", "There is an owl at [2, 2, 8, 8].",
	}
	for _, c := range []struct {
		question, reply string
		want            int
	}{
		{"Find the animal.", "There is a cat at [0, 0, 10, 10].", 1},
		{"Find the animal.", "[0, 0, 10, 10] is a cat", 1},
		{"Find the animal.", `{"bbox_2d": [0, 0, 10, 10], "label": "cat"}`, 1},
		{"Find the animal.", "I see an owl at [0, 0, 10, 10].", 0},
		{"Find the animal.", "I see a horse at [0, 0, 10, 10].", 0},
		{"Find the animal.", "I see a cat or an owl at [0, 0, 10, 10].", 0},
		{"Find the cat or the owl.", "[0, 0, 10, 10]", 0},
		{"Find the cat.", "[0, 0, 10, 10]", 1},
	} {
		graded, d, iou := scoreFirstReply(t, c.question, answers, c.reply)
		if graded != score.BoxF1 || d.Boxes.Correct != len(answers)-1+c.want || iou != float64(c.want) {
			t.Errorf("%+v: got %s, %+v and an IoU of %g", c, graded, d.Boxes, iou)
		}
	}
}

func TestPointTagsAreScoredByDistance(t *testing.T) {
	tag := func(x1, x2 int, label string) string {
		return fmt.Sprintf(`<points x1="%d" y1="100" x2="%d" y2="200" alt="%s">%[3]s</points>`, x1, x2, label)
	}
	answers := []string{tag(300, 600, "cats"), tag(100, 1000, "dogs")}
	for reply, want := range map[string]float64{
		tag(340, 560, "cats"): 1, tag(300, 900, "cats"): 0.5, tag(400, 700, "cats"): 0, tag(300, 600, "dogs"): 0,
	} {
		graded, d, _ := scoreFirstReply(t, "Point to the animals.", answers, reply)
		if graded != score.PointAccuracy || d.Text != nil || d.Points.Accuracy != (1+want)/2 || d.Points.Radius != 50 {
			t.Errorf("%s: got %s and %+v", reply, graded, d.Points)
		}
	}
	unknown := []string{`<points coords="1 1 300 100 2 600 200">cats</points>`, `<points coords="1 1 100 100 2 900 200">dogs</points>`}
	if graded, d, _ := scoreFirstReply(t, "Point to the animals.", unknown, unknown[1]); graded != "" || d.Text != nil {
		t.Errorf("an unknown notation got %q and %+v", graded, d.Text)
	}
}
