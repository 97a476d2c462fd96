package task

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// HasBoxes reports whether any expected answer has a bounding box, and none seems to be in another convention.
func (s *Scorer) HasBoxes() bool { return score.CountBoxAnswers(s.wanted(s.answered), true) > 0 }

// HasPoints reports whether any expected answer has a point.
func (s *Scorer) HasPoints() bool {
	return slices.ContainsFunc(s.wanted(s.answered), func(want score.Answer) bool { return want.Points() != nil })
}

func hasVideo(q *data.Question) bool {
	return slices.ContainsFunc(q.Images, func(m data.Image) bool { return m.Video != nil })
}

// sampleAnswers returns the answers to those of a sample of the questions that are selected.
func (s *Scorer) sampleAnswers(selects func(*data.Question) bool) (want []score.Answer) {
	for k, rows := 0, min(len(s.answered), maxCheckedRows); k < rows; k++ {
		if p := s.answered[k*len(s.answered)/rows]; selects(&p.Question) {
			want = append(want, s.example(p).want)
		}
	}
	return want
}

// HasSpans reports whether the answers about videos are time spans.
func (s *Scorer) HasSpans() bool { return s.hasSpans }

// overlapOf returns the function that the reward iou applies to a row.
func (s *Scorer) overlapOf(q *data.Question) func(want, got score.Answer) float64 {
	if s.hasSpans && hasVideo(q) {
		return score.SpanOverlap
	}
	return score.Overlap
}

// Overlap returns score.Overlap or score.SpanOverlap for a reply to p, or nil if p has no answer.
func (s *Scorer) Overlap(p *data.Prompt, generated decode.Reply) *float64 {
	return s.compareShapes(p, generated, s.overlapOf(&p.Question))
}

// Hit is Overlap for score.Hit.
func (s *Scorer) Hit(p *data.Prompt, generated decode.Reply) *float64 {
	return s.compareShapes(p, generated, score.Hit)
}

func (s *Scorer) compareShapes(p *data.Prompt, generated decode.Reply, compare func(want, got score.Answer) float64) *float64 {
	if !p.HasAnswer() {
		return nil
	}
	x, f := s.example(p), s.task.format
	f.firstLine = false // a box on a later line counts too
	return new(compare(x.want, parseAnswer(f.answerOf(s.task.newReply(f, x, generated)))))
}

// CheckOverlap adds to c the rows whose own answer does not earn the whole reward iou.
func (s *Scorer) CheckOverlap(c *SelfCheck) {
	s.checkFullScore(c, "iou", func(x example) float64 { return s.overlapOf(&x.Question)(x.want, x.want) })
}

// CheckHits adds to c the rows in which the center of the expected box does not earn the reward point.
func (s *Scorer) CheckHits(c *SelfCheck) {
	s.checkFullScore(c, "point", func(x example) float64 {
		expected := x.want.Boxes()
		if expected == nil {
			return 0
		}
		center := expected[0].Center()
		return score.Hit(x.want, score.Parse(fmt.Sprintf("(%f, %f)", center.X, center.Y)))
	})
}

func (s *Scorer) checkFullScore(c *SelfCheck, name string, best func(example) float64) {
	rows, failed, first := min(len(s.answered), maxCheckedRows), 0, ""
	for k := range rows {
		if x := s.example(s.answered[k*len(s.answered)/rows]); best(x) < 1-1e-9 {
			failed++
			first = cmp.Or(first, fmt.Sprintf("%q in %s", abbreviate(x.Answer), x.Where))
		}
	}
	if failed > 0 {
		c.unreachable = append(c.unreachable, fmt.Sprintf("no reply can earn the whole reward %s in %d of %s, such as %s; "+
			"give each a box with its top left and bottom right corner", name, failed, text.Count(rows, "row"), first))
	}
}
