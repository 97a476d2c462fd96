package boxes

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// This file gives the numbers that a scanner finds their notation.

// addRun adds the shapes of a run in the innermost scope.
func (s *scanner) addRun(r run) {
	top := s.top()
	startsScope := !top.hasWords && skipSpaces(s.text, top.start) == r.start
	isBracketed := top.opener != 0 && startsScope
	o := top.owner
	if !isBracketed {
		o = s.ownerOf(r.start)
	}
	if o.axis.letter != 0 && !isBracketed && !r.isForeign && len(r.numbers) == 1 {
		s.addAxis(o, r.numbers[0])
		return
	}
	if len(r.numbers) < 2 {
		return
	} else if o.role == sizeName {
		if isBracketed && o.text == "size" {
			s.add(Shape{Notation: Unknown, numbers: r.numbers, isLength: true}, o)
		}
		return
	}
	next := byteAt(s.text, skipSpaces(s.text, r.end))
	isClosed := strings.IndexByte(")]}>", next) >= 0 || strings.HasPrefix(s.text[r.end:], "）")
	isWhole := isBracketed && isClosed || startsScope && top.opener == 0 && (next == 0 || next == '<')
	if n := leadingCoordinates(o, len(r.numbers), isClosed, s.text[:o.at]); isBracketed && n > 0 && !r.isForeign {
		s.add(Shape{Notation: Named, numbers: r.numbers[:n:n]}, o)
		if len(r.numbers) >= n+2 {
			s.add(Shape{Notation: Unknown, numbers: r.numbers[n:]}, o)
		}
		return
	}
	shape := Shape{Notation: Unknown, numbers: r.numbers, corner: o.text}
	if isWhole && !r.isForeign {
		if top.inKeypoints && o.link == byKey && s.addKeypoints(r, o) {
			return
		}
		shape.Notation = s.judge(r, o)
		if shape.Notation == Unknown && o.link == byKey && o.role == unknownName && len(r.numbers)%2 == 0 {
			shape.key = o.text
		}
	}
	shape.Doubtful = shape.Notation < Named && shape.IsPoint() && amountOrDate.MatchString(s.text[r.start:r.end])
	if shape.Notation > Unknown || isBracketed || s.isNotable(r, o) && !(top.inText && shape.Doubtful) {
		s.add(shape, o)
	}
}

// addKeypoints adds the points of a run of pairs, or of COCO's triples of x, y and a visibility or confidence.
// It reports whether the run is either.
func (s *scanner) addKeypoints(r run, o owner) bool {
	const maxVisibility = 2
	areTriples := len(r.numbers)%3 == 0
	for i := 2; i < len(r.numbers); i += 3 {
		areTriples = areTriples && r.numbers[i].value <= maxVisibility
	}
	if areTriples && len(r.numbers)%2 == 0 { // fractions of the image's sides are all below that limit
		areTriples = !AreFractions([]Shape{{numbers: r.numbers}})
	}
	size := 2
	if areTriples {
		size = 3
	}
	if len(r.numbers)%size != 0 || o.role != unknownName && o.role != keypointsName {
		return false
	}
	for point := range slices.Chunk(r.numbers, size) {
		s.add(Shape{Notation: Named, numbers: point[:2:2]}, o)
	}
	return true
}

// leadingCoordinates returns how many of a call's first n numbers are coordinates, if other arguments follow
// those. Otherwise it returns 0. before ends with the function's name.
func leadingCoordinates(o owner, n int, isClosed bool, before string) int {
	if o.link != byCall {
		return 0
	}
	switch isStroke := strings.Contains(o.text, "swipe") || strings.Contains(o.text, "drag"); {
	case o.role == typingName && (!isClosed || n == 3):
		return 2
	case o.role != actionName:
		return 0
	case isPyAutoGUI(before), n == 3, n == 2 && !isClosed:
		return 2
	case n == 4 && !isClosed, n == 5 && isStroke:
		return 4
	}
	return 0
}

// isNotable reports whether a run without brackets deserves a warning.
func (s *scanner) isNotable(r run, o owner) bool {
	before := strings.TrimRight(lastBytes(s.text[:r.start]), " ")
	startsLine := before == "" || strings.HasSuffix(before, "\n") || strings.HasSuffix(before, ">")
	endsLine := strings.IndexByte("\x00\r\n<", byteAt(s.text, r.end)) >= 0
	isLabelled := o.link == byKey || o.link == byLabel
	return len(r.numbers) >= 4 || r.isForeign && s.text[r.start] == '<' || (startsLine || isLabelled) && endsLine ||
		o.role >= answerName || !s.top().inText && announcesPoint(before)
}

// markdownRegion begins the comment in which Qwen3-VL's Markdown gives a box, as in <!-- Table (1, 2, 3, 4) -->.
var markdownRegion = lazyregexp.New(`<!-- *\w+ *\( *$`)

// judge returns the notation of a run that fills its scope.
func (s *scanner) judge(r run, o owner) Notation {
	n, top := len(r.numbers), s.top()
	isShape := n == 2 || n == 4
	isNamed := o.link == byKey || o.link == byCall
	switch {
	case isNamed && o.role == qwenName, n == 4 && markdownRegion.MatchString(lastBytes(s.text[:r.start])):
		return Qwen
	case isNamed && o.role == polygonName && n%2 == 0,
		isNamed && o.role.hasCoordinates() && (isShape || n == 8),
		o.link == byKey && o.role == endpointName && isShape:
		return Named
	case isNamed, !isShape, r.isUnusual, top.opener == 0, top.opener == '{', o.role == typingName:
		return Unknown
	case !top.allowsBare:
		return Possible
	case o.link == byLabel && (o.role.hasCoordinates() || o.role == answerName), s.isWholeAnswer(r):
		return Bare
	case n == 4, s.isListed(r), announcesPoint(lastBytes(s.text[:s.outerBracket()])):
		return Prose
	}
	return Possible
}

// enclosingScope returns the index of the innermost scope that is not a list of nothing but numbers.
func (s *scanner) enclosingScope() int {
	n := len(s.scopes) - 1
	for s.scopes[n].opener != 0 && !s.scopes[n].hasWords && !s.scopes[n].isAnswer {
		n--
	}
	return n
}

// outerBracket returns the offset of the content of the outermost list of numbers around the current run.
func (s *scanner) outerBracket() int {
	return s.scopes[min(s.enclosingScope()+1, len(s.scopes)-1)].start
}

// isWholeAnswer reports whether the answer that r is in has no words.
func (s *scanner) isWholeAnswer(r run) bool {
	if around := s.scopes[s.enclosingScope()]; !around.isAnswer || around.hasWords {
		return false
	}
	if s.nextWord < r.end {
		s.nextWord = skip(s.text, r.end, func(c byte) bool { return !isLetter(c) && c != '<' && c < 0xC0 || c == 0xEF })
	}
	return s.nextWord == len(s.text) || s.text[s.nextWord] == '<'
}

// isListed reports whether r is a pair among others, as in (1,2),(3,4) or [[1, 2], [3, 4]].
func (s *scanner) isListed(r run) bool {
	before, after := strings.TrimRight(lastBytes(s.text[:r.start]), spaces), s.text[skipSpaces(s.text, r.end):]
	outer := s.enclosingScope() + 1
	isNested := outer < len(s.scopes)-1 && s.scopes[outer].opener == '['
	return isNested || strings.HasSuffix(before, "),(") || strings.HasPrefix(after, "),(")
}

// add appends a shape of the innermost scope. Two pairs under a name with "box" are its corners.
func (s *scanner) add(shape Shape, o owner) {
	top := s.top()
	shape.inReasoning = top.inReasoning
	shape.isLoose = s.inLooseBracket()
	shape.isLabelled = o.link == byLabel && o.role >= answerName
	if top.inText || shape.Start() < s.typedTo {
		shape.Notation = InText
	}
	isCorner := shape.IsPoint() && shape.Notation >= Named && strings.Contains(o.text, "box")
	if isCorner && s.cornerOf == o.at+1 {
		box := &s.shapes[len(s.shapes)-1]
		box.numbers = append(box.numbers, shape.numbers...)
		s.cornerOf = 0
		return
	}
	s.shapes = append(s.shapes, shape)
	s.cornerOf = 0
	if isCorner {
		s.cornerOf = o.at + 1
	}
}

// inLooseBracket reports whether the innermost scope is a call or a record in running text.
func (s *scanner) inLooseBracket() bool {
	n := len(s.scopes) - 1
	if n == 0 || s.scopes[n].inAction || s.scopes[n-1].opener != 0 {
		return false
	}
	switch b := s.scopes[n]; {
	case b.opener == '(' && b.owner.link == byCall:
		before := s.text[:b.owner.at]
		isCommand := strings.HasSuffix(before, ":") || isPyAutoGUI(before) // CLICK:(1,2)
		return !isCommand
	case b.opener == '{':
		return b.owner.link != byKey && s.scopes[n-1].hasWords
	}
	return false
}

// isPyAutoGUI reports whether before ends with the name of one of that library's functions.
func isPyAutoGUI(before string) bool {
	return strings.HasSuffix(strings.TrimSuffix(before, lastWord(lastBytes(before))), "pyautogui.")
}

var partners = map[byte]byte{'x': 'y', 'y': 'x', 'w': 'h', 'h': 'w'}

// addAxis pairs a number that has a name such as x1 with its partner in the same scope.
func (s *scanner) addAxis(o owner, n number) {
	if o.axis.letter == 0 || o.link != byKey && o.link != byLabel {
		return
	}
	record := s.top()
	isElement := record.element != "" && record.owner.axis.letter != 0
	if isElement {
		record = &s.scopes[len(s.scopes)-2]
	}
	wanted := axis{letter: partners[o.axis.letter], pair: o.axis.pair}
	partner, found := record.axes[wanted]
	if !found {
		if earlier, isRepeated := record.axes[o.axis]; isRepeated {
			s.reportAxis(record, o.axis, earlier)
		} else if record.axes == nil {
			record.axes = map[axis]number{}
		}
		record.axes[o.axis] = n
		return
	}
	delete(record.axes, wanted)
	pair := []number{partner, n}
	if o.axis.letter == 'x' || o.axis.letter == 'w' {
		slices.Reverse(pair)
	}
	if o.axis.letter == 'w' || o.axis.letter == 'h' {
		s.addSize(record, pair)
		return
	}
	shape := Shape{Notation: Unknown, numbers: pair}                                   // an equation, or a margin
	if record.opener != '(' && !record.inAction && (record.opener != 0 || isElement) { // unlike a swipe, or <points x1="1" y1="2">
		shape.corner = o.axis.pair[strings.LastIndexAny(o.axis.pair, "*_")+1:]
	}
	if o.axis.isEdge() && record.owner.role >= endpointName || !o.axis.isEdge() && (record.isRecord || isElement) {
		shape.Notation = Named
	}
	s.add(shape, owner{})
	record.lastPoint = len(s.shapes)
	if width, found := record.axes[sizeFirst[0]]; found {
		s.addSize(record, []number{width, record.axes[sizeFirst[1]]})
	}
}

// sizeFirst has the keys of scope.axes for a width and a height that precede their point.
var sizeFirst = [2]axis{{letter: 'w', pair: "waiting"}, {letter: 'h', pair: "waiting"}}

// addSize makes the point of a record a box. Without a point, the size is that of something else.
func (s *scanner) addSize(record *scope, size []number) {
	if record.lastPoint == 0 {
		record.axes[sizeFirst[0]] = size[0]
		record.axes[sizeFirst[1]] = size[1]
		return
	}
	point := &s.shapes[record.lastPoint-1]
	point.numbers = append(point.numbers, size...)
	point.hasSize = true
	record.lastPoint = 0
	delete(record.axes, sizeFirst[0])
	delete(record.axes, sizeFirst[1])
}

// reportUnpaired adds the axes of a scope that have found no partner.
func (s *scanner) reportUnpaired(record *scope) {
	for a, n := range record.axes {
		s.reportAxis(record, a, n)
	}
}

func (s *scanner) reportAxis(record *scope, a axis, n number) {
	if record.isRecord && !record.inText && !a.isEdge() {
		s.shapes = append(s.shapes, Shape{Notation: Unknown, numbers: []number{n}, isLength: a.letter != 'x' && a.letter != 'y'})
		s.cornerOf = 0
	}
}
