package score

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/record"
)

// Summarize returns the scores of labels, JSON and tool calls that apply to the expected answers.
// got[i] is the reply for want[i].
func Summarize(want, got []Answer) record.TaskDetails {
	d := record.TaskDetails{Labels: scoreLabels(want, got), JSON: scoreJSON(want, got), Calls: scoreCalls(want, got)}
	for i, w := range want {
		if !w.noCall {
			continue
		}
		d.Calls = cmp.Or(d.Calls, &record.CallScore{})
		d.Calls.NoCallExpected++
		if Match(w, got[i]) {
			d.Calls.NoCallCorrect++
		}
	}
	if d.Calls != nil {
		d.Calls.Baseline = ratio(constantCalls(want), d.Calls.Expected)
	}
	return d
}

// constantCalls returns the most correct calls of a constant reply that is one of the expected answers.
func constantCalls(want []Answer) (best int) {
	key := func(c call) string { return fmt.Sprintf("%#v", c) }
	examples := map[string]int{} // in which a call is expected
	for _, w := range want {
		for _, c := range w.calls {
			examples[key(c)]++
		}
	}
	for _, w := range want {
		correct, counted := 0, map[string]bool{}
		for _, c := range w.calls {
			if k := key(c); !counted[k] {
				correct, counted[k] = correct+examples[k], true
			}
		}
		best = max(best, correct)
	}
	return best
}

// Kind is the form of an answer or of a set of answers.
type Kind string

// The values are plural or mass nouns, for messages.
const (
	Text   Kind = "free text"
	Labels Kind = "labels"
	Boxes  Kind = "boxes"
	Lists  Kind = "lists"
	JSON   Kind = "JSON"
	Calls  Kind = "tool calls"
)

// Classify returns the kind of a dataset's expected answers. toolCalls is nil, or has an entry for
// each answer that is empty unless the answer has calls beside its text. A tenth of the answers
// suffices for Calls, because a transcript has more turns without a call than with one.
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
		if parsed[i].IsList() {
			kinds[Lists]++
		}
	}
	switch {
	case kinds[Calls] > 0 && 10*kinds[Calls] >= len(answers):
		return Calls
	case 2*CountBoxAnswers(parsed, false) > len(answers):
		return Boxes
	case 4*kinds[Lists] > 3*len(answers):
		return Lists
	case 2*kinds[JSON] > len(answers):
		return JSON
	case countLabels(parsed) != nil:
		return Labels
	}
	return Text
}

// identifier matches the name of a class such as card_arrival.
var identifier = lazyregexp.New(`^\w+_\w+$`)

// IsFreeText reports whether chrF applies to a set of expected texts: they are neither labels nor one
// repeated text, and most have words.
func IsFreeText(texts []string) bool {
	answers, worded := make([]Answer, len(texts)), 0
	for i, text := range texts {
		answers[i] = Verbatim(text)
		if strings.ContainsFunc(text, unicode.IsLetter) && !identifier.MatchString(text) {
			worded++
		}
	}
	_, repeats := MostFrequent(texts)
	return 2*worded > len(texts) && repeats < max(len(texts), 2) && countLabels(answers) == nil
}

// IsSentence reports whether text is too long to be a name or a term, which a reply should match exactly.
func IsSentence(text string) bool {
	const minWords, lettersPerWord = 4, 2
	unspaced := 0
	for _, r := range text {
		if isUnspaced(r) {
			unspaced++
		}
	}
	return len(strings.Fields(text))+unspaced/lettersPerWord >= minWords
}

// MostFrequent returns the text that occurs most often, and its count.
func MostFrequent(texts []string) (top string, count int) {
	counts := map[string]int{}
	for _, text := range texts {
		if counts[text]++; counts[text] > count {
			top, count = text, counts[text]
		}
	}
	return top, count
}
