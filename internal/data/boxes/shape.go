package boxes

import (
	"math"
	"slices"
	"strings"
	"unicode"
)

// Notation says how clearly a text marks numbers as coordinates. It depends on their punctuation and
// place, and never on their digits.
type Notation int

// The notations, from the least clear on. Those before Prose are not converted.
const (
	InText   Notation = iota // in a label, a JSON text value, an element's content or typed text
	Unknown                  // "years": [2019, 2020], 1500 900, or bare numbers beside named ones
	Possible                 // Net loss (2,840), which scores read as a point if the answer has nothing clearer
	Prose                    // a cat [1, 2, 3, 4] sits, or click at (1500, 900)
	Bare                     // (1500, 900) as a whole answer, or after "Answer:"
	Named                    // "coordinate": [1500, 900], or click(x=1500, y=900)
	Qwen                     // "bbox_2d": [...], or <box>(1,2),(3,4)</box>
)

// Shape is a point, a box or a polygon in a text, or numbers that could be one.
type Shape struct {
	Notation Notation
	// Doubtful is set for an unnamed pair that reads like an amount or a date. It only silences warnings about units.
	Doubtful bool

	numbers     []number // x, y, x, y and so on
	corner      string   // the end of its axes' names or its own name, such as min, 1 or top_left
	key         string   // of a list of whole pairs, if it has no known role, as in {"cat": [1, 2, 3, 4]}
	hasSize     bool     // the second pair is named width and height
	isLabelled  bool     // as in point: (1, 2)
	isLoose     bool     // a call or a record in running text, as in "so f(x=1, y=2)"
	isLength    bool     // a size or a radius, which concerns the image only beside coordinates
	inReasoning bool
}

// number is text[start:end].
type number struct {
	value      float64
	start, end int
}

// Start returns the offset of the first x in the text.
func (s Shape) Start() int { return s.numbers[0].start }

// IsCoordinate reports whether s is clear enough to be converted.
func (s Shape) IsCoordinate() bool { return s.Notation >= Prose }

// IsKeyed reports whether s is a list of pairs under a key that may be a label.
func (s Shape) IsKeyed() bool { return s.key != "" && s.Notation != InText }

// AreKeyed reports whether an answer has only boxes or only points, each under a key that may be its label.
func AreKeyed(shapes []Shape) bool {
	return len(shapes) > 0 && !slices.ContainsFunc(shapes, func(s Shape) bool {
		return !s.IsKeyed() || len(s.numbers) > 4 || len(s.numbers) != len(shapes[0].numbers)
	})
}

// Equal reports whether both have the same numbers, wherever they are.
func (s Shape) Equal(other Shape) bool {
	return slices.EqualFunc(s.numbers, other.numbers, func(a, b number) bool { return a.value == b.value })
}

// IsPoint reports whether s has two coordinates.
func (s Shape) IsPoint() bool { return len(s.numbers) == 2 }

// MayBeDegrees reports whether s reads like a latitude and a longitude, in either order: in range, and with three or more decimals.
func (s Shape) MayBeDegrees() bool {
	if !s.IsPoint() || s.Notation == Qwen {
		return false
	}
	a, b := math.Abs(s.numbers[0].value), math.Abs(s.numbers[1].value)
	isFine := func(x float64) bool { return math.Round(100*x)/100 != x }
	return min(a, b) <= 90 && max(a, b) <= 180 && max(a, b) > 1 && (isFine(a) || isFine(b))
}

// Box returns s as a box, which is malformed if Qwen's notation has a wrong number of coordinates.
func (s Shape) Box() (_ Box, isBox bool) {
	n := s.numbers
	if len(n) != 4 {
		return Box{}, s.Notation == Qwen && len(n) != 2 && len(n) != 8
	}
	b := Box{X1: n[0].value, Y1: n[1].value, X2: n[2].value, Y2: n[3].value, Assumed: s.Notation != Qwen}
	if s.hasSize {
		b.X2 += b.X1
		b.Y2 += b.Y1
	}
	return b, true
}

// Excerpt returns the first numbers of s with some of the text before them, for a warning.
func (s Shape) Excerpt(text string) string {
	const before, length = 24, 40
	end := min(max(s.numbers[0].end, s.numbers[len(s.numbers)-1].end)+1, s.Start()+length, len(text))
	lead := text[max(s.Start()-before, 0):s.Start()]
	isBreak := func(c rune) bool { return !unicode.IsPrint(c) || c == unicode.ReplacementChar } // of a line, or an image's mark
	if i := strings.LastIndexFunc(lead, isBreak); i >= 0 {
		lead = lead[i+1:]
	}
	return strings.ToValidUTF8(lead+text[s.Start():end], "")
}
