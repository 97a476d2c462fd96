package task

import (
	"slices"

	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/training/score"
	"github.com/gofsdp/gofsdp/train/internal/decode"
)

// Scorer checks replies that were generated elsewhere, as Evaluate checks its own.
type Scorer struct {
	task  Task
	index map[*data.Prompt]int // into task.examples, of the prompts with an answer
}

// NewScorer reads the answers of both splits. It sets each prompt's Expected. A column "choices" has no
// special meaning.
func NewScorer(prompts *data.Prompts, tok *tokenizer.Tokenizer, o Options) (*Scorer, error) {
	s := &Scorer{Task{tok: tok, stops: o.Stops}, map[*data.Prompt]int{}}
	for _, p := range slices.Concat(prompts.Train, prompts.HeldOut) {
		if _, known := s.index[p]; !known && p.HasAnswer() {
			s.index[p], s.task.examples = len(s.task.examples), append(s.task.examples, example{Question: p.Question})
		}
	}
	o.OnlyPrompts = true
	if err := s.task.readAnswers(o); err != nil {
		return nil, err
	}
	for p, i := range s.index {
		p.Expected = s.task.examples[i].Answer
	}
	return s, nil
}

// SelfCheck tests the scorer on the rows.
func (s *Scorer) SelfCheck() SelfCheck { return s.task.selfCheck() }

// Correct reports whether a reply to p has the expected answer. It returns nil if p has none.
func (s *Scorer) Correct(p *data.Prompt, generated decode.Reply) *bool {
	i, answered := s.index[p]
	if !answered {
		return nil
	}
	x := s.task.examples[i]
	_, got := s.task.answerIn(x, s.task.newReply(s.task.format, x, generated))
	return new(score.Match(x.want, got))
}

// HasBoxes reports whether any expected answer has a bounding box, and none seems to be in another convention.
func (s *Scorer) HasBoxes() bool {
	want, _ := s.task.wanted()
	return score.CountBoxAnswers(want, true) > 0
}

// Overlap returns score.Overlap for a reply to p, or nil if p has no answer.
func (s *Scorer) Overlap(p *data.Prompt, generated decode.Reply) *float64 {
	i, answered := s.index[p]
	if !answered {
		return nil
	}
	x, f := s.task.examples[i], s.task.format
	f.firstLine = false // a box on a later line counts too
	return new(score.Overlap(x.want, parseAnswer(f.answerOf(s.task.newReply(f, x, generated)))))
}
