package chat

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

const (
	// minSharingMessages is the number of distinct messages from which common lines are no accident.
	minSharingMessages = 5
	// minInstructionBytes excludes headings such as "Question:".
	minInstructionBytes = 16
	maxSharedLines      = 200
)

// SharedLines returns the whole lines with which nearly all messages begin and end, if those make an instruction.
func SharedLines(messages []string) (before, after string) {
	messages = slices.Compact(slices.Sorted(slices.Values(messages)))
	if len(messages) < minSharingMessages {
		return "", ""
	}
	starts, ends := map[string]int{}, map[string]int{}
	for _, m := range messages {
		m = strings.TrimSpace(m)
		var breaks []int
		for i := range len(m) {
			if m[i] == '\n' {
				breaks = append(breaks, i)
			}
		}
		for n := range min(len(breaks), maxSharedLines) {
			starts[m[:breaks[n]+1]]++
			ends[m[breaks[len(breaks)-1-n]:]]++
		}
	}
	longest := func(counts map[string]int) (text string) {
		for candidate, n := range counts {
			if float64(n) >= sharedShare*float64(len(messages)) && len(candidate) > len(text) {
				text = candidate
			}
		}
		return text
	}
	before, after = longest(starts), longest(ends)
	if len(strings.TrimSpace(before))+len(strings.TrimSpace(after)) < minInstructionBytes {
		return "", ""
	}
	return before, after
}

var firstPhrase = lazyregexp.New(`^[^\n]*?([:?.] |[：？。])`)

// SharedLabel returns the sentence, or the text up to a colon, with which nearly all of the distinct messages begin, or "".
// It is as long as an instruction, unlike "Question:".
func SharedLabel(messages []string) string {
	messages = slices.Compact(slices.Sorted(slices.Values(messages)))
	counts := map[string]int{}
	for _, m := range messages {
		label := strings.TrimSpace(firstPhrase.FindString(strings.TrimSpace(m)))
		if len(label) < minInstructionBytes {
			continue
		}
		counts[label]++
		if counts[label] >= minSharingMessages && float64(counts[label]) >= sharedShare*float64(len(messages)) {
			return label
		}
	}
	return ""
}
