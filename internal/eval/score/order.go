package score

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// InOrder returns an expected answer whose list items count only in their order.
func (a Answer) InOrder() Answer {
	a.ordered = true
	return a
}

// AreSets reports whether the order of the expected lists carries no information. Nearly all then follow their inputs,
// as extracted names do, or are sorted, as tags are, or hold records. Any other order may be a ranking.
func AreSets(want []Answer, inputs []string) bool {
	lists, sets := 0, 0
	for i, w := range want {
		input := strings.ToLower(inputs[i])
		for _, list := range newListItems(w).lists {
			if len(list.items) < 2 {
				continue
			}
			lists++
			if isSet(list.items, input) {
				sets++
			}
		}
	}
	return lists == 0 || 5*sets > 4*lists
}

// isSet is AreSets for one list. input is in lower case.
func isSet(items []any, input string) bool {
	var texts []string
	rest, inInput, followsInput := input, true, true
	for _, item := range items {
		switch item.(type) {
		case []any, map[string]any:
			return true
		}
		text, isText := item.(string)
		if !isText {
			text = jsonText(item)
		}
		texts = append(texts, text)
		text = strings.ToLower(text)
		_, after, found := strings.Cut(rest, text)
		rest, followsInput = after, followsInput && found
		inInput = inInput && strings.Contains(input, text)
	}
	if inInput { // sorting these items may be the task
		return followsInput
	}
	return slices.IsSorted(texts) || slices.IsSortedFunc(texts, compareItemTexts)
}

// compareItemTexts orders numbers by value, and other texts without regard to case.
func compareItemTexts(a, b string) int {
	x, _ := strconv.ParseFloat(a, 64)
	y, _ := strconv.ParseFloat(b, 64)
	return cmp.Or(cmp.Compare(x, y), cmp.Compare(strings.ToLower(a), strings.ToLower(b)))
}

// orderedOverlap counts the longest common subsequence, by the algorithm of Hunt and Szymanski.
func orderedOverlap(want, got []string) overlap {
	positions := map[string][]int{}
	for i, key := range want {
		positions[key] = append(positions[key], i)
	}
	var ends []int // the lowest position in want at which a common subsequence of each length ends
	for _, key := range got {
		for _, position := range slices.Backward(positions[key]) {
			if n, _ := slices.BinarySearch(ends, position); n < len(ends) {
				ends[n] = position
			} else {
				ends = append(ends, position)
			}
		}
	}
	return overlap{expected: len(want), got: len(got), common: len(ends)}
}

// orderedBaseline returns the best F1 of a constant reply that lists the most frequent items by their mean position.
func orderedBaseline(expected [][]string) (best float64) {
	const maxItems = 16
	counts, positions := map[string]int{}, map[string]int{}
	for _, keys := range expected {
		for i, key := range keys {
			counts[key]++
			positions[key] += i
		}
	}
	frequent := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(counts[b]-counts[a], cmp.Compare(a, b)) })
	for n := range min(len(frequent), maxItems) {
		reply := slices.SortedStableFunc(slices.Values(frequent[:n+1]), func(a, b string) int {
			return cmp.Compare(positions[a]*counts[b], positions[b]*counts[a])
		})
		var total overlap
		for _, keys := range expected {
			total = total.add(1, orderedOverlap(keys, reply))
		}
		best = max(best, total.f1())
	}
	return best
}
