// Package score compares replies with expected answers: text exactly, JSON by value, and tool
// calls by name and arguments. Its functions are pure, and know no model or tokenizer.
//
// Replies are untrusted. One that exceeds the limits on size, nesting or the number of calls is
// invalid JSON or a malformed call.
package score

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/record"
)

const (
	maxBytes = 1 << 20
	maxDepth = 64
	maxCalls = 128
)

// Answer is a parsed reply or expected answer.
type Answer struct {
	text      string
	value     any // a JSON object or array; nil for other text
	calls     []call
	malformed int // <tool_call> blocks that are not calls
}

// Parse reads an answer. The caller removes any reasoning first, since a call in it is only a draft.
func Parse(text string) Answer {
	a := Answer{text: strings.TrimSpace(text)}
	if a.value = parseDocument(trimCodeFence(a.text)); a.value == nil {
		a.calls, a.malformed = parseCalls(a.text)
	}
	return a
}

// Verbatim returns an answer that is compared as text, whatever it contains.
func Verbatim(text string) Answer { return Answer{text: text} }

// Kind returns Calls, JSON or Text.
func (a Answer) Kind() Kind {
	switch {
	case a.calls != nil:
		return Calls
	case a.value != nil:
		return JSON
	}
	return Text
}

// Match reports whether got is the expected answer. Calls may be in any order, and the text
// around them is not compared.
func Match(want, got Answer) bool {
	switch want.Kind() {
	case Calls:
		var c record.CallScore
		addCalls(&c, want, got)
		return c.Correct == c.Expected && c.Extra == 0
	case JSON:
		return equal(want.value, got.value)
	}
	return want.text == got.text
}

// Key is the same for answers that differ only in JSON's notation or the order of calls.
func (a Answer) Key() string {
	switch a.Kind() {
	case Calls:
		var keys []string
		for _, c := range a.calls {
			keys = append(keys, fmt.Sprintf("%#v", c))
		}
		slices.Sort(keys)
		return strings.Join(keys, "\n")
	case JSON:
		return fmt.Sprintf("%#v", a.value) // fmt sorts the keys of maps
	}
	return a.text
}
