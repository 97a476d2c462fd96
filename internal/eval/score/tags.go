package score

import (
	"fmt"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// The values of record.ListScore.Unit.
const (
	SpanUnit     = "spans"
	PositionUnit = "positions"
	OrderUnit    = "order"
)

const outsideTag = "O"

// spanTag matches a token's tag in the schemes IOB1, IOB2, IOE, IOBES and BILOU.
var spanTag = lazyregexp.New(`^(?:O|[BIESLU](?:-\S+)?)$`)

// tagsInText returns the words of a text such as "B-PER I-PER O", or nil if one of them is no tag.
func tagsInText(text string) (tags []any) {
	for word := range strings.FieldsSeq(text) {
		if !spanTag.MatchString(word) {
			return nil
		}
		tags = append(tags, word)
	}
	return tags
}

// ListUnit returns what CompareLists counts for these expected answers: SpanUnit, PositionUnit, OrderUnit, or "" for items
// in any order.
func ListUnit(want []Answer) string {
	if len(want) > 0 && want[0].ordered {
		return OrderUnit
	}
	expected := make([]listItems, len(want))
	for i, w := range want {
		expected[i] = newListItems(w)
	}
	return unitOf(expected)
}

// unitOf takes lists for token tags if all items are span tags, or if they come from a small set and
// repeat within most lists, as parts of speech and the numbers of classes do.
func unitOf(expected []listItems) string {
	const minUses = 4 // of each tag, on average
	var lists, repeating, items int
	allTags, hasOutside := true, false
	distinct := map[string]bool{}
	for _, answer := range expected {
		for _, list := range answer.lists {
			own := map[string]bool{}
			for _, item := range list.items {
				switch item.(type) {
				case []any, map[string]any:
					return ""
				}
				tag, _ := item.(string)
				allTags = allTags && spanTag.MatchString(tag)
				hasOutside = hasOutside || tag == outsideTag || strings.HasPrefix(tag, "I-")
				key := fmt.Sprintf("%#v", item)
				own[key], distinct[key] = true, true
			}
			lists++
			items += len(list.items)
			if len(own) < len(list.items) {
				repeating++
			}
		}
	}
	switch {
	case allTags && hasOutside:
		return SpanUnit
	case 2*repeating > lists && len(distinct) <= maxLabels && items >= minUses*len(distinct):
		return PositionUnit
	}
	return ""
}

// span is an entity: its type, and the positions of its first and last token.
type span struct {
	kind        string
	first, last int
}

// spansOf follows CoNLL's evaluation script and seqeval's default mode: a span also starts at an I- tag that
// continues none. BILOU's L and U count as E and S, and an item that is no tag as O.
func spansOf(tags []any) (spans []span) {
	open := false // the last span may continue
	for i, item := range tags {
		tag, _ := item.(string)
		if tag == outsideTag || !spanTag.MatchString(tag) {
			open = false
			continue
		}
		prefix, kind, _ := strings.Cut(tag, "-")
		if open && slices.Contains([]string{"I", "E", "L"}, prefix) && spans[len(spans)-1].kind == kind {
			spans[len(spans)-1].last = i
		} else {
			spans = append(spans, span{kind, i, i})
		}
		open = prefix == "B" || prefix == "I"
	}
	return spans
}
