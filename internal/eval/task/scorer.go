package task

import (
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/promptfile"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// Scorer checks replies that were generated elsewhere, as Evaluate checks its own. It parses a prompt's
// answer whenever it needs it, because keeping those of a large dataset would fill each rank's memory.
type Scorer struct {
	task     Task           // has no examples
	answered []*data.Prompt // of both splits, without the copies of a repeated source
	reading  replyFormat    // of the rows' answers
	survey   answerSurvey
	hasSpans bool
	classes  boxes.Classes // in the prose beside the answers' boxes
}

// NewScorer reads the answers of both splits. It sets each prompt's Expected. A column "choices" has no
// special meaning.
func NewScorer(prompts *data.Prompts, tok *tokenizer.Tokenizer, o Options) (*Scorer, error) {
	s := &Scorer{task: Task{tok: tok, stops: o.Stops}}
	s.answered = slices.DeleteFunc(slices.Compact(slices.Concat(prompts.Train, prompts.HeldOut)), func(p *data.Prompt) bool {
		promptfile.Touch(p.Row)
		return !p.HasAnswer()
	})
	o.OnlyPrompts = true
	s.reading = s.task.beginReading(o, func(yield func(*data.Question) bool) {
		for _, p := range s.answered {
			promptfile.Touch(p.Row)
			if !yield(&p.Question) {
				return
			}
		}
	})
	for _, p := range s.answered {
		promptfile.Touch(p.Row)
		x := example{Question: p.Question}
		if err := s.task.readAnswer(&x, s.reading); err != nil {
			return nil, fmt.Errorf("%s: %w", p.Where, err)
		}
		s.survey.add(&x)
		if at := strings.LastIndex(p.Answer, x.Answer); at >= 0 {
			p.Expected = p.Answer[at:][:len(x.Answer)] // takes no memory of its own
		} else {
			p.Expected = strings.Clone(x.Answer)
		}
	}
	s.task.format = s.reading
	s.task.format.firstLine = !s.reading.extracts() && !s.survey.multiline
	s.hasSpans = score.AreSpans(s.sampleAnswers(hasVideo))
	s.classes = score.ProseClasses(s.sampleAnswers(func(q *data.Question) bool { return q.Images != nil }))
	return s, nil
}

// example parses the answer of p, which must have one.
func (s *Scorer) example(p *data.Prompt) example {
	promptfile.Touch(p.Row)
	x := example{Question: p.Question}
	_ = s.task.readAnswer(&x, s.reading) // NewScorer has reported any error
	s.task.acceptEquivalents(&x, s.reading, &s.survey)
	x.want = x.want.WithClasses(s.classes, x.UserText)
	return x
}

// wanted returns the expected answers of those prompts that have one.
func (s *Scorer) wanted(prompts []*data.Prompt) (want []score.Answer) {
	for _, p := range prompts {
		if p.HasAnswer() {
			want = append(want, s.example(p).want)
		}
	}
	return want
}

// AnswerRule names the marker or the pattern that extracts the answers, or is "".
func (s *Scorer) AnswerRule() string { return s.task.format.rule() }

// SelfCheck tests the scorer on the rows.
func (s *Scorer) SelfCheck() SelfCheck {
	return s.task.selfCheck(exampleList{len(s.answered), func(i int) example { return s.example(s.answered[i]) }, s.promptGroups})
}

// promptGroups is Task.promptGroups by a hash of the tokens.
func (s *Scorer) promptGroups() (group []int, groups int) {
	seed := maphash.MakeSeed()
	group = make([]int, len(s.answered))
	var tokens []byte
	for i, p := range s.answered {
		promptfile.Touch(p.Row)
		tokens, _ = binary.Append(tokens[:0], binary.LittleEndian, p.PromptIDs) // cannot fail
		group[i] = int(maphash.Bytes(seed, tokens))
	}
	distinct := slices.Clone(group) // smaller than a map
	slices.Sort(distinct)
	distinct = slices.Compact(distinct)
	for i, hash := range group {
		group[i], _ = slices.BinarySearch(distinct, hash)
	}
	return group, len(distinct)
}

// Correct reports whether a reply to p has the expected answer. It returns nil if p has none.
func (s *Scorer) Correct(p *data.Prompt, generated decode.Reply) *bool {
	if !p.HasAnswer() {
		return nil
	}
	x := s.example(p)
	_, got := s.task.answerIn(x, s.task.newReply(s.task.format, x, generated))
	return new(score.Match(x.want, got))
}
