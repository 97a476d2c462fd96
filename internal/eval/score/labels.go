package score

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	maxLabels     = 200
	fewLabels     = 10 // up to this many, one repeated answer suffices
	maxLabelRunes = 80
	maxLabelWords = 6 // a quarter of the labels may have more
	maxConfusions = 5
)

// countLabels returns how often each answer occurs, or nil unless the answers are a small set of
// short texts that repeat.
func countLabels(answers []Answer) map[string]int {
	counts := map[string]int{}
	for _, a := range answers {
		counts[a.text]++
		if !a.isLabel() || len(counts) > maxLabels {
			return nil
		}
	}
	long := 0
	for label := range counts {
		if len(strings.Fields(label)) > maxLabelWords {
			long++
		}
	}
	if n := len(counts); n < 2 || 4*long > n || n == len(answers) || n > fewLabels && 2*n > len(answers) {
		return nil
	}
	return counts
}

func (a Answer) isLabel() bool {
	return a.Kind() == Text && a.text != "" && !strings.Contains(a.text, "\n") &&
		utf8.RuneCountInString(a.text) <= maxLabelRunes
}

// scoreLabels returns nil unless the expected answers are labels.
func scoreLabels(want, got []Answer) *record.LabelScore {
	if countLabels(want) == nil {
		return nil
	}
	return CompareLabels(want, got, nil)
}

// AreLabels reports whether expected answers are classes. In a few rows of many classes none repeats, so
// that also holds if most are frequent in known, which counts the answers of these and of other rows.
func AreLabels(want []Answer, known map[string]int) bool {
	const minRows = 3
	distinct, frequent := map[string]bool{}, 0
	for _, w := range want {
		if !w.isLabel() {
			return false
		} else if !distinct[w.text] && known[w.text] >= minRows && len(strings.Fields(w.text)) <= maxLabelWords {
			frequent++
		}
		distinct[w.text] = true
	}
	return len(distinct) > 1 && 4*frequent >= 3*len(distinct) || countLabels(want) != nil
}

// CompareLabels scores replies as classes. known has further labels, and may be nil.
func CompareLabels(want, got []Answer, known map[string]int) *record.LabelScore {
	expected := map[string]int{}
	for _, w := range want {
		expected[w.text]++
	}
	s := &record.LabelScore{Labels: len(expected), Confusions: []record.Confusion{}}
	predicted := map[string]int{}
	correct := map[string]int{}
	confused := map[[2]string]int{}
	for i, w := range want {
		reply := got[i].text
		predicted[reply]++
		if reply == w.text {
			correct[reply]++
		} else {
			confused[[2]string{w.text, shorten(reply)}]++
		}
		if expected[reply]+known[reply] == 0 {
			s.Unknown++
		}
	}
	for _, label := range slices.Sorted(maps.Keys(expected)) { // a fixed order gives all ranks the same sum
		s.MacroF1 += 2 * float64(correct[label]) / float64(expected[label]+predicted[label])
		s.Baseline = max(s.Baseline, ratio(2*expected[label], expected[label]+len(want))/float64(len(expected)))
	}
	s.MacroF1 /= float64(len(expected))
	for pair, n := range confused {
		s.Confusions = append(s.Confusions, record.Confusion{Expected: pair[0], Got: pair[1], Count: n})
	}
	slices.SortFunc(s.Confusions, func(a, b record.Confusion) int {
		return cmp.Or(b.Count-a.Count, cmp.Compare(a.Expected, b.Expected), cmp.Compare(a.Got, b.Got))
	})
	s.Confusions = s.Confusions[:min(len(s.Confusions), maxConfusions)]
	return s
}

// shorten returns valid UTF-8 of about a label's maximum length.
func shorten(text string) string {
	runes := []rune(text)
	if len(runes) > maxLabelRunes {
		runes = append(runes[:maxLabelRunes], '…')
	}
	return string(runes)
}
