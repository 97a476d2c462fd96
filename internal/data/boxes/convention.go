package boxes

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Convention counts how the answers of a file write coordinates, which decides what their unnamed numbers are.
type Convention struct {
	answers int

	// Each answer counts once, by its clearest numbers outside reasoning.
	named, bareBoxes, barePairs, unknown int
	possible                             int // of barePairs: those with no clearer notation than Possible

	hasSpacedPairs, hasTightPairs bool // (1, 2) and (1,2), apart from those that read like amounts
}

// A notation prevails in a file if it has this many times the answers of the others.
const prevails = 4

// clearest returns the first of an answer's shapes in its clearest notation, or a shape that is InText.
func clearest(shapes []Shape) (best Shape) {
	for _, s := range shapes {
		if !s.inReasoning && s.Notation > best.Notation {
			best = s
		}
	}
	return best
}

// isTight reports whether only a comma separates the numbers of a pair.
func (s Shape) isTight() bool { return s.numbers[1].start == s.numbers[0].end+1 }

// Add counts an answer with these shapes.
func (c *Convention) Add(shapes []Shape) {
	c.answers++
	switch s := clearest(shapes); {
	case s.Notation >= Named:
		c.named++
	case s.Notation == Unknown:
		c.unknown++
	case s.Notation == InText:
	case !s.IsPoint():
		c.bareBoxes++
	default:
		c.barePairs++
		if s.Notation == Possible {
			c.possible++
		}
		c.hasTightPairs = c.hasTightPairs || !s.Doubtful && s.isTight()
		c.hasSpacedPairs = c.hasSpacedPairs || !s.Doubtful && !s.isTight()
	}
}

// Resolve changes the notation of an answer's unnamed shapes to what they are in this file, and reports whether that
// changes which are coordinates. ambiguous is the index of a shape that the file does not decide, or -1.
func (c Convention) Resolve(shapes []Shape) (changed bool, ambiguous int) {
	best := clearest(shapes)
	first := slices.IndexFunc(shapes, func(s Shape) bool { return !s.inReasoning && s.Notation == best.Notation })
	switch {
	case best.Notation >= Named:
		return false, -1
	case c.named > 0:
		// A whole answer such as [2019, 2020] may be values or a point.
		if best.Notation == Bare || best.Notation >= Possible && c.named < prevails*(c.bareBoxes+c.barePairs) {
			return false, first
		}
		for i, s := range shapes {
			if s.IsCoordinate() && s.Notation < Named {
				shapes[i].Notation = Unknown
				changed = true
			}
		}
		return changed, -1
	case best.Notation == Unknown && c.bareBoxes+c.barePairs == 0 && 2*c.unknown > c.answers:
		if !AreKeyed(shapes) {
			return false, first
		}
		for i := range shapes {
			shapes[i].Notation = Prose
		}
		return true, -1
	case best.Notation != Possible, c.bareBoxes >= prevails*max(c.barePairs, 1) && best.IsPoint():
		return false, -1
	case c.bareBoxes > 0, c.possible == c.barePairs && prevails*c.possible < c.answers:
		return false, first
	}
	for i, s := range shapes {
		if s.Notation != Possible {
			continue
		}
		if isAmount := s.Doubtful && s.isTight() && c.hasSpacedPairs && !c.hasTightPairs; isAmount || !s.IsPoint() {
			return false, i
		}
		shapes[i].Notation = Prose
	}
	return true, -1
}

var (
	// boxTable matches the header of a Markdown table of boxes.
	boxTable = lazyregexp.New(`(?im)^ *\|(.*\|)? *(bbox\w*|bounding box|x_?1 *\| *y_?1|x_?min *\| *y_?min) *\|.*\n.*\n.*\d`)
	// numberList matches a key whose value is a YAML block list that starts with two numbers, or with a list of those.
	numberList = lazyregexp.New(`([\w-]+)["']?:[ \t]*(?:\r?\n[ \t]*(?:- +)+-?[\d.]+[ \t]*(?:#.*)?){2}(?:\r?\n|$)`)
)

// BlockLayout returns the first line of a YAML block list or a Markdown table with coordinates that Find does not read, or "".
// shapes are those that Find has read. If they have coordinates, those may be the table's.
func BlockLayout(text string, shapes []Shape) string {
	if !strings.Contains(text, "\n") {
		return ""
	}
	for _, m := range numberList.FindAllStringSubmatch(text, -1) {
		if role := parseName(m[1]).role; role.hasCoordinates() || role == endpointName {
			return m[1] + ":"
		}
	}
	if slices.ContainsFunc(shapes, Shape.IsCoordinate) {
		return ""
	}
	line, _, _ := strings.Cut(boxTable.FindString(text), "\n")
	return strings.TrimSpace(line)
}
