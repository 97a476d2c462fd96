package reward

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// The trainers other than TRL whose reward functions run unchanged.
const (
	verl   = "verl"
	swift  = "ms-swift"
	easyR1 = "EasyR1"
)

// convention is a row of the table in conventions.py: how a trainer calls a reward function.
type convention struct {
	Trainer string
	Batched bool // one call scores all completions
	Strings bool // TRL's function reads no messages, so it gets the text of a row that only the run has made a chat
}

// thinkPrefix matches the open or empty think block at the end of a generation prompt.
var thinkPrefix = lazyregexp.New(`<think>\s*(</think>\s*)?$`)

// inputs returns the text that the trainer passes as c's reply, and the JSON value that it passes as the ground
// truth. Each is empty if the trainer has no such argument.
func (v convention) inputs(c Completion) (reply, groundTruth string) {
	switch v.Trainer {
	case verl:
		if gjson.Get(c.Row, "reward_model").Exists() || gjson.Get(c.Row, "ground_truth").String() != "" { // verl's own columns
			return c.Transcript, c.groundTruth()
		}
		return c.Transcript, c.answerCell()
	case easyR1:
		return c.Transcript, c.answerCell()
	case swift: // it counts the think block's opening as a part of the reply
		return thinkPrefix.FindString(c.Rendered) + c.Verbatim, ""
	}
	return "", ""
}

// answerCell is groundTruth for a trainer whose config names the answer's column, as ours can.
func (c Completion) answerCell() string {
	usual := c.groundTruth()
	if c.Answer == "" || gjson.Parse(usual).String() == c.Answer {
		return usual
	}
	for _, cell := range gjson.Parse(c.Row).ForEach {
		if cell.String() == c.Answer {
			return cell.Raw
		}
	}
	return usual
}

// PassesGroundTruth reports whether a function gets the row's answer without naming its column.
func (s *Set) PassesGroundTruth() bool {
	return slices.ContainsFunc(s.specs, func(p Spec) bool { return p.convention.Trainer == verl || p.convention.Trainer == easyR1 })
}

// withInput follows a trainer's name in Conventions if the function's input differs from that of earlier releases.
const withInput = ", with "

// Conventions returns the trainer whose convention each Python reward follows, by the reward's name. It is final
// after Try.
func (s *Set) Conventions() map[string]string {
	trainers := map[string]string{}
	for i, name := range s.Names() {
		if v := s.specs[i].convention; v.Trainer != "" {
			trainers[name] = v.Trainer
			if v.Strings {
				trainers[name] += withInput + "strings"
			}
			if s.specs[i].getsThinkTag {
				trainers[name] += withInput + "the think tag"
			}
		}
		if s.specs[i].Kind == Python && s.run.HasInfinities {
			trainers[name] += withInput + "infinities"
		}
	}
	return trainers
}

// DescribeConventions returns a line for each entry of Conventions.
func (s *Set) DescribeConventions() (lines []string) {
	for _, spec := range s.specs {
		switch v := spec.convention; {
		case spec.needsMessages:
			lines = append(lines, fmt.Sprintf("note: reward %s fails on the strings that ms-swift gives an ORM, so it is called as in TRL, with messages", spec.entry))
		case v.Strings:
			lines = append(lines, fmt.Sprintf("reward %s%s%s, with strings, since it reads no message", spec.entry, text.CalledAsIn, v.Trainer))
		case v.Batched && (v.Trainer == verl || v.Trainer == easyR1):
			lines = append(lines, fmt.Sprintf("reward %s%s%s, but with one rank's groups instead of the whole rollout", spec.entry, text.CalledAsIn, v.Trainer))
		case v.Batched:
			lines = append(lines, fmt.Sprintf("reward %s%s%s", spec.entry, text.CalledAsIn, v.Trainer))
		case v.Trainer != "":
			lines = append(lines, fmt.Sprintf("reward %s%s%s, once per completion", spec.entry, text.CalledAsIn, v.Trainer))
		}
	}
	return lines
}

// KeptMessages reports whether none of these Conventions got strings in place of messages. A resumed run then keeps passing messages.
func KeptMessages(conventions map[string]string) bool {
	for _, trainer := range conventions {
		if strings.Contains(trainer, withInput+"strings") {
			return false
		}
	}
	return true
}

// HasCorrectedInputs reports whether any of these Conventions gets other replies than in v0.10, which gave verl's
// functions only an episode's last turn, and ms-swift's messages, or other ones than in a later release.
func HasCorrectedInputs(conventions map[string]string, hasTools bool) bool {
	for _, trainer := range conventions {
		if trainer == swift || trainer == verl && hasTools || strings.Contains(trainer, withInput) {
			return true
		}
	}
	return false
}
