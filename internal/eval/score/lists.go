package score

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/record"
)

// listItems are the lists in an answer: a top-level list, or those in its objects.
type listItems struct {
	lists   []fieldList
	scalars int // fields that are no list
}

type fieldList struct {
	path  string // of the field
	items []any
}

// newListItems also reads Python's notation, in which many datasets store their lists, and tags that are
// separated by spaces.
func newListItems(a Answer) (l listItems) {
	value := a.value
	if value == nil && a.calls == nil && len(a.text) <= maxBytes {
		if tags := tagsInText(a.text); len(tags) > 1 && (slices.Contains(tags, outsideTag) || strings.Contains(a.text, "-")) {
			value = tags
		} else if converted, ok := chat.FromPython(gjson.Result{Type: gjson.String, Str: a.text}); ok {
			value = parseDocument(converted.Raw)
		}
	}
	l.add("", value)
	slices.SortFunc(l.lists, func(a, b fieldList) int { return strings.Compare(a.path, b.path) })
	return l
}

func (l *listItems) add(path string, value any) {
	switch v := value.(type) {
	case []any:
		l.lists = append(l.lists, fieldList{path, v})
	case map[string]any:
		for key, field := range v {
			if len(path)+len(key) < maxPathBytes {
				l.add(fmt.Sprintf("%s%q.", path, key), field)
			}
		}
	default:
		l.scalars++
	}
}

// keys returns what is counted in a unit of ListUnit, sorted unless that is OrderUnit. Each also identifies the field
// that holds its list.
func (l listItems) keys(unit string) (keys []string) {
	for _, list := range l.lists {
		if unit == SpanUnit {
			for _, s := range spansOf(list.items) {
				keys = append(keys, fmt.Sprintf("%s%#v", list.path, s))
			}
			continue
		}
		for i, item := range list.items {
			key := fmt.Sprintf("%s%#v", list.path, item)
			if unit == PositionUnit {
				key += fmt.Sprint(" at ", i)
			}
			keys = append(keys, key)
		}
	}
	if unit != OrderUnit {
		slices.Sort(keys)
	}
	return keys
}

// overlap compares the expected lists with those of a reply, in a unit of ListUnit.
func (l listItems) overlap(reply listItems, unit string) overlap {
	if unit == OrderUnit {
		return orderedOverlap(l.keys(unit), reply.keys(unit))
	}
	return newOverlap(l.keys(unit), reply.keys(unit))
}

// itemsIn returns the lists of an answer. Among span tags, a single one is the list of a one-word sentence.
func itemsIn(a Answer, unit string) listItems {
	if unit == SpanUnit && spanTag.MatchString(a.text) {
		return listItems{lists: []fieldList{{items: []any{a.text}}}}
	}
	return newListItems(a)
}

// ItemKeys returns a key for each item of the lists in a, sorted.
func (a Answer) ItemKeys() []string { return newListItems(a).keys("") }

// IsList reports whether a is a list, or an object that has only lists.
func (a Answer) IsList() bool {
	l := newListItems(a)
	return l.scalars == 0
}

func (o overlap) f1() float64 { return ratio(2*o.common, o.expected+o.got) }

// CompareLists returns the micro-averaged scores of list items in the unit of ListUnit, or nil if no expected answer
// has an item. A reply that cannot be parsed has no items. influence[i] is how much F1 falls without example i.
func CompareLists(want, got []Answer) (_ *record.ListScore, influence []float64) {
	type occurrence struct {
		key    string
		repeat int // within its answer
	}
	var total, anyOrder overlap
	var sequences [][]string
	examples := 0
	counts := make([]overlap, len(want))
	frequency := map[occurrence]int{}
	unit := ListUnit(want)
	for i, w := range want {
		lists := itemsIn(w, unit)
		if lists.lists == nil && w.value == nil {
			continue
		}
		expected, reply := lists.keys(unit), itemsIn(got[i], unit)
		counts[i] = lists.overlap(reply, unit)
		examples, total = examples+1, total.add(1, counts[i])
		if unit == OrderUnit {
			sequences = append(sequences, expected)
			anyOrder = anyOrder.add(1, lists.overlap(reply, ""))
			continue
		}
		var last occurrence
		for _, key := range expected {
			last.repeat++
			if key != last.key {
				last = occurrence{key: key}
			}
			frequency[last]++
		}
	}
	if total.expected == 0 {
		return nil, nil
	}
	s := &record.ListScore{
		Unit: unit, Examples: examples, Expected: total.expected, Predicted: total.got, Correct: total.common,
		Precision: ratio(total.common, total.got), Recall: ratio(total.common, total.expected), F1: total.f1(),
	}
	// The best constant reply lists some number of the most frequent items.
	constant := overlap{expected: total.expected}
	for _, n := range slices.Backward(slices.Sorted(maps.Values(frequency))) {
		constant = constant.add(1, overlap{got: examples, common: n})
		s.Baseline = max(s.Baseline, constant.f1())
	}
	if unit == OrderUnit {
		s.Baseline, s.AnyOrderF1 = orderedBaseline(sequences), anyOrder.f1()
	}
	influence = make([]float64, len(want))
	for i, c := range counts {
		influence[i] = s.F1 - total.add(-1, c).f1()
	}
	return s, influence
}
