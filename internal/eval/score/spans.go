package score

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/internal/record"
)

// timeSpan is a part of a video, in seconds.
type timeSpan struct{ start, end float64 }

const (
	timeText = `((?:\d+:){0,2}\d+(?:\.\d+)?)`
	timeUnit = `(?: ?(?:seconds?|secs?|s))?`
	// maxSpans bounds those that are read from one answer.
	maxSpans = 100
)

// spanText matches [2, 10], 13.4-28.1, 0:13 to 0:28, and a named start and end. Each alternative has two groups.
var spanText = lazyregexp.New(`(?i)(?:[\[(]|^)\s*["']?` + timeText + timeUnit + `["']?,\s*["']?` + timeText + timeUnit + `["']?\s*(?:[\])]|$)|` +
	`(?:start|begin)\D{1,16}` + timeText + `\D{0,24}end\D{1,16}` + timeText + `|` +
	timeText + timeUnit + `>? ?(?:-|–|~|to|and|until) ?<?` + timeText)

func seconds(text string) (total float64) {
	for part := range strings.SplitSeq(text, ":") {
		x, _ := strconv.ParseFloat(part, 64) // digits; too many give infinity
		total = 60*total + min(x, 1e9)
	}
	return total
}

// spans returns the time spans of an answer, also reversed ones. An answer with named coordinates has none.
func (a Answer) spans() (all []timeSpan) {
	if a.verbatim || len(a.text) > maxBytes {
		return nil
	}
	for _, m := range spanText.FindAllStringSubmatch(a.text, maxSpans) {
		times := slices.DeleteFunc(m[1:], func(group string) bool { return group == "" })
		all = append(all, timeSpan{seconds(times[0]), seconds(times[1])})
	}
	if all != nil && slices.ContainsFunc(boxes.Find(a.text), func(s boxes.Shape) bool { return s.Notation >= boxes.Named }) {
		return nil
	}
	return all
}

// AreSpans reports whether the expected answers about videos are time spans: most have one, and unlike
// the coordinates of points, nearly all are in order. Captions with many spans are free text.
func AreSpans(want []Answer) bool {
	const maxBytesPerSpan, orderedPerReversed = 64, 9
	ordered, reversed := 0, 0
	for _, w := range want {
		switch all := w.spans(); {
		case all == nil, len(all) > 1 && len(w.text) > maxBytesPerSpan*len(all):
		case slices.ContainsFunc(all, func(s timeSpan) bool { return s.end < s.start }):
			reversed++
		default:
			ordered++
		}
	}
	return 2*ordered > len(want) && ordered >= orderedPerReversed*reversed
}

// covered returns the seconds that are in at least one span.
func covered(all []timeSpan) (total float64) {
	end := 0.0
	for _, s := range slices.SortedFunc(slices.Values(all), func(a, b timeSpan) int { return cmp.Compare(a.start, b.start) }) {
		if start := max(s.start, end); s.end > start {
			total += s.end - start
			end = s.end
		}
	}
	return total
}

func spanIoU(want, got []timeSpan) float64 {
	union := covered(slices.Concat(want, got))
	if union == 0 {
		return 0
	}
	return max(covered(want)+covered(got)-union, 0) / union
}

// SpanOverlap returns the time that both answers cover, over the time that either does. If no time is expected, the reply must match.
func SpanOverlap(want, got Answer) float64 {
	expected := want.spans()
	if covered(expected) == 0 && Match(want, got) {
		return 1
	}
	return spanIoU(expected, got.spans())
}

// CompareSpans returns the mean SpanOverlap, and the shares of examples that reach three thresholds.
// influence[i] is how much the mean falls without example i.
func CompareSpans(want, got []Answer) (_ *record.SpanScore, influence []float64) {
	s, n := &record.SpanScore{Examples: len(want)}, float64(len(want))
	expected, overlaps := make([][]timeSpan, len(want)), make([]float64, len(want))
	for i, w := range want {
		expected[i], overlaps[i] = w.spans(), SpanOverlap(w, got[i])
		s.MeanIoU += overlaps[i] / n
	}
	recall := func(threshold float64) float64 {
		missed := func(iou float64) bool { return iou < threshold-1e-9 }
		return ratio(len(slices.DeleteFunc(slices.Clone(overlaps), missed)), len(want))
	}
	s.Recall30, s.Recall50, s.Recall70 = recall(0.3), recall(0.5), recall(0.7)
	// The constant replies are some of the expected answers and of the model's own.
	for k, count := 0, min(len(want), maxConstantReplies); k < count; k++ {
		row := k * len(want) / count
		for _, reply := range [][]timeSpan{expected[row], got[row].spans()} {
			mean := 0.0
			for _, e := range expected {
				mean += spanIoU(e, reply) / n
			}
			s.Baseline = max(s.Baseline, mean)
		}
	}
	for _, iou := range overlaps {
		influence = append(influence, (iou-s.MeanIoU)/max(n-1, 1))
	}
	return s, influence
}
