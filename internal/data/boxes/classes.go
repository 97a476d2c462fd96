package boxes

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode"
)

// Classes are the words by which a task's answers name a class in the prose beside their boxes or points,
// as cat and dog do in "I see a cat at [1, 2, 3, 4]".
type Classes map[string]bool

// phrasingWords vary between sentences that mean the same.
var phrasingWords = slices.Concat(pointingNouns, placeWords, linkingWords, strings.Fields(`i we it its s there here this that these sure yes ok
	in on of within inside by with can has have see sees seen find found show shows shown contain contains appear appears detect detected
	visible situated positioned image picture photo object region area bounding`))

// proseWords returns the words of a text in lower case, without articles.
func proseWords(text string) []string {
	words := strings.FieldsFunc(strings.ToLower(text), func(c rune) bool { return !unicode.IsLetter(c) })
	return slices.DeleteFunc(words, func(word string) bool { return word == "a" || word == "an" || word == "the" })
}

// proseAround returns the texts before each shape, and the one after the last.
func proseAround(text string, shapes []Shape) (parts []string) {
	done := 0
	for _, s := range shapes {
		start := max(s.Start(), done)
		parts = append(parts, text[done:start])
		done = start
	}
	return append(parts, text[done:])
}

// FindClasses returns the words that replace each other in otherwise equal phrases of answers without labels.
func FindClasses(answers []string) Classes {
	const maxPhrases, maxWords = 1000, 32
	var phrases [][]string
	seen := map[string]bool{}
	for _, text := range answers {
		shapes, labels := labelledShapes(text)
		if !slices.Contains(labels, "") {
			continue
		}
		for _, part := range proseAround(text, shapes) {
			words := proseWords(part)
			if key := strings.Join(words, " "); !seen[key] && len(words) <= maxWords && len(phrases) < maxPhrases {
				seen[key] = true
				phrases = append(phrases, words)
			}
		}
	}
	c := Classes{}
	for i, a := range phrases {
		for _, b := range phrases[:i] {
			c.addSubstitution(a, b)
		}
	}
	return c
}

// addSubstitution adds the words in which two phrases differ, if those are few and in one place.
func (c Classes) addSubstitution(a, b []string) {
	const maxWords = 4
	common := 0
	for ; len(a) > 0 && len(b) > 0 && a[0] == b[0]; common++ {
		a, b = a[1:], b[1:]
	}
	for ; len(a) > 0 && len(b) > 0 && a[len(a)-1] == b[len(b)-1]; common++ {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	if max(len(a), len(b)) > min(2*common+1, maxWords) {
		return
	}
	isPhrasing := func(word string) bool { return slices.Contains(phrasingWords, word) }
	a, b = slices.DeleteFunc(slices.Clone(a), isPhrasing), slices.DeleteFunc(slices.Clone(b), isPhrasing)
	if len(a) > 0 && len(b) > 0 {
		for _, word := range slices.Concat(a, b) {
			c[word] = true
		}
	}
}

// In returns the classes that a text names, sorted and joined by spaces.
func (c Classes) In(text string) string {
	named := map[string]bool{}
	for _, word := range proseWords(text) {
		if c[word] {
			named[word] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(named)), " ")
}

// relabel reduces the labels of shapes to their classes. A shape without a label takes the nearest classes before it and those
// at the end of the text. If the text names none before its first shape, each takes the nearest ones after it.
func (c Classes) relabel(text string, shapes []Shape, labels []string) {
	parts := proseAround(text, shapes)
	last := len(shapes)
	nearest := make([]string, len(parts))
	for i, part := range parts {
		nearest[i] = c.In(part)
	}
	ending := nearest[last]
	if nearest[0] == "" {
		nearest, ending = nearest[1:], ""
		for i := last - 2; i >= 0; i-- {
			nearest[i] = cmp.Or(nearest[i], nearest[i+1])
		}
	}
	for i := range shapes {
		if i > 0 {
			nearest[i] = cmp.Or(nearest[i], nearest[i-1])
		}
		labels[i] = cmp.Or(c.In(labels[i]), labels[i], c.In(nearest[i]+" "+ending))
	}
}
