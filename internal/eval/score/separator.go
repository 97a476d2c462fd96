package score

import (
	"iter"
	"strings"
)

// ItemSeparator returns the separator if these distinct answers are lists in plain text, such as "name[Aromi], area[riverside]",
// and otherwise "". The items of such lists recur in other answers, whereas the clauses of sentences do not.
func ItemSeparator(answers iter.Seq[string]) string {
	for _, separator := range []string{";", "|", ", "} {
		counts := map[string]int{}
		rows, lists, items, recurring := 0, 0, 0, 0
		for answer := range answers {
			parts := splitItems(answer, separator)
			rows++
			if len(parts) > 1 {
				lists++
			}
			for _, item := range parts {
				counts[item]++
			}
			items += len(parts)
		}
		for _, n := range counts {
			if n > 1 {
				recurring += n
			}
		}
		if 2*lists > rows && 3*recurring > 2*items {
			return separator
		}
	}
	return ""
}

func splitItems(text, separator string) (items []string) {
	for item := range strings.SplitSeq(text, separator) {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}
