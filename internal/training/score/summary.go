package score

import (
	"strings"

	"github.com/gofsdp/gofsdp/record"
)

// Summarize returns the scores that apply to the expected answers. got[i] is the reply for want[i].
func Summarize(want, got []Answer) record.TaskDetails {
	return record.TaskDetails{Labels: scoreLabels(want, got), JSON: scoreJSON(want, got), Calls: scoreCalls(want, got)}
}

// Kind is the form of an answer or of a set of answers.
type Kind string

// The values are plural or mass nouns, for messages.
const (
	Text   Kind = "free text"
	Labels Kind = "labels"
	JSON   Kind = "JSON"
	Calls  Kind = "tool calls"
)

// Classify returns the kind of a dataset's expected answers. toolCalls is nil, or has an entry for
// each answer that is empty unless the answer has calls beside its text. A quarter of the answers
// suffices for Calls, because such datasets also teach when not to call.
func Classify(answers, toolCalls []string) Kind {
	parsed, kinds := make([]Answer, len(answers)), map[Kind]int{}
	for i, text := range answers {
		if _, rest, closed := strings.Cut(text, "</think>"); closed {
			text = rest
		}
		if i < len(toolCalls) && toolCalls[i] != "" {
			kinds[Calls]++
			continue
		}
		parsed[i] = Parse(text)
		kinds[parsed[i].Kind()]++
	}
	switch {
	case kinds[Calls] > 0 && 4*kinds[Calls] >= len(answers):
		return Calls
	case 2*kinds[JSON] > len(answers):
		return JSON
	case countLabels(parsed) != nil:
		return Labels
	}
	return Text
}
