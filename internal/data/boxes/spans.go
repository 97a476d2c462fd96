package boxes

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Span is a part of a video, in seconds. Its label is found as that of a box.
type Span struct {
	Label      string
	Start, End float64
}

// IsReversed reports whether s ends before it starts, as half of all points would.
func (s Span) IsReversed() bool { return s.End < s.Start }

const (
	timeText = `((?:\d+:){0,2}\d+(?:\.\d+)?)`
	timeUnit = `(?: ?(?:seconds?|secs?|s|秒))?`
	// maxSpans bounds those that are read from one answer.
	maxSpans = 100
)

// spanText matches [2, 10], 13.4-28.1, 0:13 to 0:28, and a named start and end. Each alternative has two groups.
var spanText = lazyregexp.New(`(?i)(?:[\[(]|^)\s*["']?` + timeText + timeUnit + `["']?,\s*["']?` + timeText + timeUnit + `["']?\s*(?:[\])]|$)|` +
	`(?:start|begin)\D{1,16}` + timeText + `\D{0,24}end\D{1,16}` + timeText + `|` +
	timeText + timeUnit + `>? ?(?:-|–|~|to|and|until|到|至) ?<?` + timeText)

func seconds(text string) (total float64) {
	for part := range strings.SplitSeq(text, ":") {
		x, _ := strconv.ParseFloat(part, 64) // digits; too many give infinity
		total = 60*total + min(x, 1e9)
	}
	return total
}

// Spans returns the time spans of an answer, also reversed ones. An answer with named coordinates has none.
func Spans(text string) (all []Span) {
	var starts []int
	for _, m := range spanText.FindAllStringSubmatchIndex(text, maxSpans) {
		at := slices.DeleteFunc(m[2:], func(offset int) bool { return offset < 0 })
		all = append(all, Span{Start: seconds(text[at[0]:at[1]]), End: seconds(text[at[2]:at[3]])})
		starts = append(starts, at[0])
	}
	if all == nil || slices.ContainsFunc(Find(text), func(s Shape) bool { return s.Notation >= Named }) {
		return nil
	}
	labels, _ := findLabels(text, starts) // JSON that is cut off has none
	for i, label := range labels {
		all[i].Label = label
	}
	return all
}
