// Package score finds the answer in a reply, and compares it with the expected one: text exactly,
// numbers, LaTeX and JSON by value, and tool calls by name and arguments.
// Its functions are pure, and know no model or tokenizer.
//
// Replies are untrusted. One that exceeds the limits on size, nesting or the number of calls is
// invalid JSON or a malformed call, and an answer with too many digits is compared as text.
package score

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Version rises when a correction changes scores, so that older ones are not compared with new ones.
const Version = 11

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
	verbatim  bool
	ordered   bool // see InOrder

	// An expected answer may accept other replies than its own text.
	meaning     value    // replies of this value
	plainOnly   bool     // if they are written as a plain number
	needsDigits bool     // and have the digits of text
	inProse     bool     // also in quotes, or before a reason
	aliases     []Answer // replies that match one of these
	options     []string // the text of the option with this letter
	letter      string
	noCall      bool // any reply in prose

	classes boxes.Classes // that label the boxes and points of an expected answer and of its replies
	radius  float64       // within which a reply's point matches an expected one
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
func Verbatim(text string) Answer { return Answer{text: text, verbatim: true} }

// ByValue returns an expected answer that accepts other notations of its number or formula. A code such as 02134 stays text.
func (a Answer) ByValue() Answer {
	if code.MatchString(a.text) {
		return a
	}
	if a.Kind() == Text || a.Kind() == JSON && !strings.Contains(a.text, `"`) { // [0, 1] is also an interval
		a.meaning = parseValueOf(a.text)
	}
	return a
}

// ByNumber is ByValue for a plain number, such as 1,200 or 1200.0. Labels and codes such as 007 stay text.
func (a Answer) ByNumber() Answer {
	if plainNumber.MatchString(a.text) {
		a.meaning, a.plainOnly = parseValueOf(a.text), true
	}
	return a
}

// WithAliases returns an expected answer that accepts each of items.
func (a Answer) WithAliases(items []Answer) Answer { return Answer{text: a.text, aliases: items} }

// AcceptsOthers reports whether one of the methods above has widened an expected answer.
func (a Answer) AcceptsOthers() bool {
	return a.noCall || a.aliases != nil || a.options != nil || a.meaning.body != ""
}

// Items returns the texts and numbers of a JSON list that has nothing else but such lists, or nil.
func Items(text string) (items []string) {
	if list, _ := parseDocument(text).([]any); list == nil {
		return nil
	}
	for _, item := range gjson.Parse(text).Array() {
		if nested := Items(item.Raw); nested != nil {
			items = append(items, nested...)
		} else if item.Type == gjson.JSON && !chat.IsEmpty(item) {
			return nil
		} else if text := strings.TrimSpace(item.String()); text != "" && item.Type != gjson.JSON {
			items = append(items, text)
		}
	}
	return items
}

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
	if want.inProse {
		want.inProse = false
		return Match(want, got) || !got.verbatim && HasProse(got.text) && Match(want, Parse(withoutProse(got.text)))
	}
	switch {
	case want.noCall:
		return got.isProse()
	case want.aliases != nil:
		return want.text == got.text || slices.ContainsFunc(want.aliases, func(alias Answer) bool { return Match(alias, got) })
	case want.options != nil && want.namesOption(got.text):
		return true
	case want.meaning.body != "" && (!want.plainOnly || plainNumber.MatchString(got.text)) && want.meaning.equals(parseValueOf(got.text)):
		return !want.needsDigits || digitsOf(want.text) == digitsOf(got.text)
	}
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

// Key is the same for answers that differ only in notation or the order of calls.
func (a Answer) Key() string {
	if a.noCall {
		return "no tool call"
	} else if a.meaning.body != "" {
		return a.meaning.body
	}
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
