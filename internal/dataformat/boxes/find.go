package boxes

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Notation says how clearly a text marks numbers as coordinates.
type Notation int

// The notations, from the least clear on.
const (
	other     Notation = iota // "years": [2019, 2020]
	Ambiguous                 // a whole answer such as (495,300), which could also be an amount or a date
	Bare                      // (1500, 900)
	Named                     // "coordinate": [1500, 900], or click(x=1500, y=900)
	Qwen                      // "bbox_2d": [...], or <box>(1,2),(3,4)</box>
)

// Shape is a point, a box or a quadrilateral in a text.
type Shape struct {
	Notation Notation
	numbers  []number // x, y, x, y and so on
	hasSize  bool     // the second pair is named width and height
}

// number is text[start:end].
type number struct {
	value      float64
	start, end int
}

func (s Shape) start() int { return s.numbers[0].start }

// Equal reports whether both have the same notation and numbers, wherever they are.
func (s Shape) Equal(other Shape) bool {
	return s.Notation == other.Notation && slices.EqualFunc(s.numbers, other.numbers, func(a, b number) bool { return a.value == b.value })
}

// IsPoint reports whether s has two coordinates.
func (s Shape) IsPoint() bool { return len(s.numbers) == 2 }

// Box returns s as a box, which is malformed if s has a wrong number of coordinates.
func (s Shape) Box() (_ Box, isBox bool) {
	n := s.numbers
	if len(n) != 4 {
		return Box{}, len(n) != 2 && len(n) != 8
	}
	b := Box{"", n[0].value, n[1].value, n[2].value, n[3].value, s.Notation != Qwen}
	if s.hasSize {
		b.X2 += b.X1
		b.Y2 += b.Y1
	}
	return b, true
}

const (
	numeral = `-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?`
	quote   = `\\*["']` // it is escaped in the arguments of a call
	space   = `(?:\s|\\n)*`
	// contextBytes bounds the text before some numbers that can say what they are.
	contextBytes = 80
)

var (
	numerals = regexp.MustCompile(numeral)
	// tuple matches numbers in brackets, or else between tags or quotes.
	tuple = regexp.MustCompile(`[(\[<]` + space + numeral + `(?:\s*,` + space + numeral + `)+` + space + `[)\]>]|` +
		`[>"']\s*` + numeral + `(?:[\s,]+` + numeral + `)+\s*[<"'\\]`)
	// axis matches a single coordinate with its name, such as "x": 5, start_y=7 or <parameter=x1>3.
	axis = regexp.MustCompile(`\b((?:[a-z]+_)?)([xy]|w|h|width|height)(\d*|_?min|_?max)(` + quote + `\s*:|\s*=|>)\s*(?:` + quote + `)?(` + numeral + `)`)

	// These match the end of the text before some numbers.
	tagName   = regexp.MustCompile(`<\|?(\w+)(?:\|| [^<>]*)?>$`)
	valueName = regexp.MustCompile(`(?:([\w-]+)(?:` + quote + `\s*:|=)\s*(?:` + quote + `)?|<parameter=(\w+)>)$`)
	callName  = regexp.MustCompile(`\w+$`)
	inCall    = regexp.MustCompile(`\w\([^()]*$|<\w+[ =][^<>]*$`)
	quantity  = regexp.MustCompile(`(?i)(?:[$€£¥]|\b(?:size|resolution|dimensions|shape|range|interval|total|amount|price|date|years?)(?: is| are| of|:)?)$`)
	place     = regexp.MustCompile(`(?i)\bat$|\b(?:click|tap|press|point|position|coord|locat|cent[er]{2}|b?box|drag|swipe)[^.\n]*$`)

	qwenName       = regexp.MustCompile(`^(?:(?:bbox|point)_2d|data-bbox)$`)
	qwenTag        = regexp.MustCompile(`^(?:box|quad|point)(?:_start)?$`)
	coordinateName = regexp.MustCompile(`(?i)box|coord|click|drag|swipe|(?:^|_)(?:points?|position|location|center|tap|press|hover|move(?:to)?)(?:$|[_\d])`)
	leadingZero    = regexp.MustCompile(`[^\d.e+-]0\d`)
	amountOrDate   = regexp.MustCompile(`^.(?:-?\d{1,3}(?:,\d{3})+(?:\.\d\d)?|(?:[1-3]?\d, ?)?(?:(?:19|20)\d\d,? ?)+(?:1?\d)?).$`)
)

// Find returns the shapes of a text in order. It recognizes them by their form and by the name before them.
func Find(text string) []Shape {
	shapes := append(findTuples(text), findAxes(text)...)
	slices.SortFunc(shapes, func(a, b Shape) int { return a.start() - b.start() })
	return shapes
}

func numberAt(text string, start, end int) number {
	value, _ := strconv.ParseFloat(text[start:end], 64) // infinite if it is out of range
	return number{value, start, end}
}

func lastBytes(text string) string { return text[max(len(text)-contextBytes, 0):] }

// punctuation may stand between the tuples of a list, which share its name.
const punctuation = "()[], \t\r\n"

func findTuples(text string) (shapes []Shape) {
	var name string
	var notation Notation
	previousEnd := 0
	awaitsCorner := false // the last shape is the first half of a box
	for _, m := range tuple.FindAllStringIndex(text, -1) {
		start, end := m[0], m[1]
		hasBrackets := strings.Contains("([<", text[start:start+1])
		if !hasBrackets {
			start++
		}
		if previousEnd == 0 || strings.Trim(text[previousEnd:start], punctuation) != "" {
			name, notation = nameOf(text[:start])
			awaitsCorner = false
		}
		previousEnd = end
		s := Shape{Notation: notation}
		if notation == Bare {
			s.Notation = judgeBare(text[:start], text[start:end], text[end:])
		}
		for _, n := range numerals.FindAllStringIndex(text[start:end], -1) {
			s.numbers = append(s.numbers, numberAt(text, start+n[0], start+n[1]))
		}
		switch n := len(s.numbers); {
		case s.Notation == other, s.Notation < Named && !hasBrackets:
		case n == 2 && awaitsCorner:
			box := &shapes[len(shapes)-1]
			box.numbers = append(box.numbers, s.numbers...)
			awaitsCorner = false
		case n == 2, n == 4, n == 8 && s.Notation == Named, s.Notation == Qwen:
			shapes = append(shapes, s)
			awaitsCorner = n == 2 && strings.Contains(name, "box")
		}
	}
	return shapes
}

// nameOf returns the tag, key or function whose value begins after before.
func nameOf(before string) (name string, _ Notation) {
	trimmed := lastBytes(strings.TrimRight(before, "([ \t\r\n"))
	unnamed := other
	if m := valueName.FindStringSubmatch(trimmed); m != nil {
		name = m[1] + m[2]
	} else if m := tagName.FindStringSubmatch(trimmed); m != nil {
		name, unnamed = m[1], Bare // such as <answer>
		if qwenTag.MatchString(name) {
			return name, Qwen
		}
	} else {
		name = callName.FindString(lastBytes(before))
	}
	switch {
	case name == "" || strings.HasSuffix(before, `\n`):
		return "", Bare
	case qwenName.MatchString(name):
		return name, Qwen
	case coordinateName.MatchString(name):
		return name, Named
	}
	return name, unnamed
}

// judgeBare tells coordinates from other numbers in brackets, by the text before and after them.
func judgeBare(before, numbers, after string) Notation {
	isListed := strings.HasSuffix(before, "),") || strings.HasPrefix(after, ",(") // the corners of a box
	before = strings.TrimRight(lastBytes(before), punctuation)
	after = strings.TrimLeft(after, punctuation+".")
	switch {
	case quantity.MatchString(before), leadingZero.MatchString(numbers):
		return other
	case !amountOrDate.MatchString(numbers), isListed, place.MatchString(before):
		return Bare
	case (before == "" || strings.HasSuffix(before, "<answer>") || strings.HasSuffix(before, "</think>")) && (after == "" || after[0] == '<'):
		return Ambiguous
	}
	return other
}

// findAxes pairs the coordinates that have names of their own. An equation such as x = 3 is none.
func findAxes(text string) (shapes []Shape) {
	partners := map[string]string{"x": "y", "y": "x", "w": "h", "h": "w"}
	unpaired := map[[3]string]number{} // by prefix, axis and suffix
	isNear := func(earlier, n number) bool {
		return n.start-earlier.end <= contextBytes && !strings.ContainsAny(text[earlier.end:n.start], "})")
	}
	previous := number{end: -contextBytes}
	for _, m := range axis.FindAllStringSubmatchIndex(text, -1) {
		group := func(i int) string { return text[m[2*i]:m[2*i+1]] }
		n := numberAt(text, m[10], m[11])
		isKey := strings.HasSuffix(group(4), ":")
		if !isKey && !inCall.MatchString(lastBytes(text[:m[0]])) && !isNear(previous, n) {
			continue
		}
		previous = n
		letter := group(2)[:1]
		key := [3]string{group(1), partners[letter], group(3)}
		partner, found := unpaired[key]
		if !found || !isNear(partner, n) {
			unpaired[[3]string{group(1), letter, group(3)}] = n
			continue
		}
		delete(unpaired, key)
		pair := []number{partner, n}
		if letter == "x" || letter == "w" {
			slices.Reverse(pair)
		}
		if letter == "x" || letter == "y" {
			shapes = append(shapes, Shape{Notation: Named, numbers: pair})
		} else if last := len(shapes) - 1; last >= 0 && shapes[last].IsPoint() && isNear(shapes[last].numbers[1], n) {
			shapes[last].numbers = append(shapes[last].numbers, pair...)
			shapes[last].hasSize = true
		}
	}
	return shapes
}
