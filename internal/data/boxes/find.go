package boxes

import (
	"slices"
	"strings"
)

// Find returns the shapes of a text in order, with all numbers that could be one. It takes linear time.
func Find(text string) []Shape { return Finder{}.Find(text) }

// Finder is Find with options.
type Finder struct {
	Field string // the text is the JSON of this field of a message, such as reasoning_content
	// IsExample, if set, selects the shapes that only show a format. Their notation becomes Unknown.
	IsExample func(Shape) bool
}

// Find returns the shapes of a text in order.
func (f Finder) Find(text string) []Shape {
	if !strings.ContainsAny(text, "0123456789") {
		return nil
	}
	top := scope{allowsBare: true, isAnswer: true}
	if f.Field != "" {
		top.owner = owner{name: parseName(f.Field), link: byKey}
	}
	opening, closing := strings.Index(text, "<think>"), strings.Index(text, "</think>")
	top.inReasoning = closing >= 0 && (opening < 0 || closing < opening) // the prompt has opened it
	shapes := scan(text, top, map[string]name{}, 0)
	slices.SortFunc(shapes, func(a, b Shape) int { return a.Start() - b.Start() })
	for i, s := range shapes {
		if f.IsExample != nil && s.IsCoordinate() && f.IsExample(s) {
			shapes[i].Notation = Unknown
		}
	}
	demoteLoose(shapes)
	demoteUnnamed(shapes)
	if !slices.ContainsFunc(shapes, Shape.IsCoordinate) {
		shapes = slices.DeleteFunc(shapes, func(s Shape) bool { return s.isLength })
	}
	if len(shapes) == 0 {
		return nil
	}
	return shapes
}

// demoteLoose leaves out the calls and records in the text beside named boxes, which may be transcribed code or formulas.
func demoteLoose(shapes []Shape) {
	isNamedBox := func(s Shape) bool { return s.Notation >= Named && !s.IsPoint() && !s.isLoose && !s.inReasoning }
	if !slices.ContainsFunc(shapes, isNamedBox) {
		return
	}
	for i, s := range shapes {
		if s.isLoose && s.IsCoordinate() && !s.inReasoning {
			shapes[i].Notation = Unknown
		}
	}
}

// demoteUnnamed leaves out the bare numbers beside clearer coordinates, which are likely to be the text in those.
// Reasoning neither counts nor changes.
func demoteUnnamed(shapes []Shape) {
	hasNamed, hasBoxes := false, false
	for _, s := range shapes {
		if !s.inReasoning {
			hasNamed = hasNamed || s.Notation >= Named
			hasBoxes = hasBoxes || s.IsCoordinate() && !s.IsPoint()
		}
	}
	for i, s := range shapes {
		switch {
		case s.inReasoning || s.Notation < Possible || s.Notation >= Named:
		case hasNamed:
			shapes[i].Notation = Unknown
		case hasBoxes && s.IsPoint() && !s.isLabelled:
			shapes[i].Notation = Possible
		}
	}
}

const (
	maxScopes      = 256 // what is nested deeper is text
	maxStringDepth = 8   // of strings in strings
)

// owner is the name that a value belongs to.
type owner struct {
	name
	link link
	at   int // where the value begins, which tells equal names apart
}

// scope is a bracket, an element, a tag's attributes, a string's content or the whole text.
type scope struct {
	owner   owner
	opener  byte   // of a bracket; 0 otherwise
	element string // its tag's name
	start   int    // of the content

	inText      bool // no number is converted, except in a tag of its own
	inValue     bool // the text is a string or a parameter, so tags are text too
	inReasoning bool
	inAction    bool // a name such as action says that its calls are no text
	inKeypoints bool // lists under any key are points
	allowsBare  bool // unnamed numbers may be coordinates
	isAnswer    bool // it has a whole answer
	isRecord    bool // its keys may be axes
	hasWords    bool // so far

	axes      map[axis]number // that await their partners
	lastPoint int             // 1 + the index of the last shape that its axes made
}

// scanner reads a text once, from left to right.
type scanner struct {
	text   string
	scopes []scope
	shapes []Shape
	names  map[string]name // a cache
	depth  int             // of strings around the text

	previous    owner // of the last bracket
	previousEnd int   // of that bracket
	cornerOf    int   // 1 + owner.at of the last shape, if that is half a box

	// These keep searches from being repeated.
	closingTags map[string]int
	unclosedTo  map[string]int // by quote
	nextWord    int
	typedTo     int // the end of the text after TYPE
}

func scan(text string, top scope, names map[string]name, depth int) []Shape {
	s := &scanner{text: text, scopes: []scope{top}, names: names, depth: depth}
	for i := 0; i < len(text); {
		i = s.step(i)
	}
	s.popTo(0)
	return s.shapes
}

func (s *scanner) top() *scope { return &s.scopes[len(s.scopes)-1] }

func (s *scanner) name(written string) name {
	n, known := s.names[written]
	if !known {
		n = parseName(written)
		s.names[written] = n
	}
	return n
}

// step reads the piece at i, and returns the offset after it.
func (s *scanner) step(i int) int {
	c, rest := s.text[i], s.text[i:]
	if isDigit(c) || c == '-' || c == '<' {
		if r := readRun(s.text, i, false); r.numbers != nil {
			s.addRun(r)
			return r.end
		}
	}
	switch {
	case isWordByte(c):
		return s.readWord(i)
	case c == '(', c == '[', c == '{', c == '<' && isDigit(byteAt(rest, 1)):
		return s.openBracket(i, i+1, c)
	case strings.HasPrefix(rest, "（"):
		return s.openBracket(i, i+len("（"), '(')
	case c == ')', c == ']', c == '}', c == '>' && s.top().opener == '<':
		return s.closeBracket(i + 1)
	case strings.HasPrefix(rest, "）"):
		return s.closeBracket(i + len("）"))
	case c == '<':
		return s.readElement(i)
	case !s.top().inText && (c == '"' || c == '\'' || strings.HasPrefix(rest, "“")): // in text, a quote may be alone
		return s.readString(i)
	case strings.HasPrefix(rest, "```"):
		return skip(s.text, i+len("```"), isLetter)
	case strings.HasPrefix(rest, "，"):
		return i + len("，")
	case c >= 0x80, c == '$':
		s.top().hasWords = true
	}
	return i + 1
}

// readWord also follows the sections of an agent's reply: "Thought:", "Action:" and "TYPE text".
func (s *scanner) readWord(i int) int {
	end := skip(s.text, i, isWordByte)
	word, rest := s.text[i:end], s.text[end:]
	s.top().hasWords = true
	switch startsLine := i == 0 || s.text[i-1] == '\n'; {
	case word == "Thought" && startsLine && byteAt(rest, 0) == ':':
		s.top().inReasoning = true
	case (word == "Action" || word == "Answer") && byteAt(rest, 0) == ':' && len(s.scopes) == 1:
		s.top().inReasoning = false
		s.top().inAction = true
	case i < s.typedTo:
	case word == "TYPE" && strings.ContainsRune(": ", rune(byteAt(rest, 0))), word == "type" && strings.HasPrefix(rest, " ["):
		if !strings.HasPrefix(strings.TrimLeft(rest, ": "), "(") {
			s.typedTo = skip(s.text, end, func(c byte) bool { return c != '\n' && c != '<' })
		}
	}
	return end
}

// child returns a scope in the innermost one.
func (s *scanner) child(o owner, start int) scope {
	parent := s.top()
	return scope{
		owner:       o,
		start:       start,
		inText:      parent.inText || start < s.typedTo,
		inValue:     parent.inValue,
		inReasoning: parent.inReasoning,
		inAction:    parent.inAction || o.link == byKey && o.role == answerName && o.text != "code",
		inKeypoints: parent.inKeypoints || o.link == byKey && o.role == keypointsName,
		allowsBare:  parent.allowsBare,
	}
}

func (s *scanner) push(c scope) {
	if len(s.scopes) == maxScopes {
		s.typedTo = len(s.text)
		return
	}
	s.scopes = append(s.scopes, c)
}

// popTo ends all but the first n scopes.
func (s *scanner) popTo(n int) {
	for len(s.scopes) > n {
		ended := s.top()
		s.reportUnpaired(ended)
		s.scopes = s.scopes[:len(s.scopes)-1]
		if ended.hasWords && ended.opener != 0 {
			s.top().hasWords = true
		}
	}
}

// ownerOf returns the name of the value at i: the word before it, or else that of the list that it is in.
func (s *scanner) ownerOf(i int) owner {
	top := s.top()
	if !top.hasWords && top.owner.link != unlinked {
		return top.owner
	}
	if s.previousEnd > 0 && i-s.previousEnd < contextBytes && strings.Trim(s.text[s.previousEnd:i], " ") == "," {
		if s.previous.link == byKey && top.opener == 0 || s.previous.link == byLabel {
			return s.previous
		}
	}
	word, how := nameBefore(s.text[:i])
	if how == byLabel && top.opener == '{' {
		how = byKey
	}
	o := owner{name: s.name(word), link: how, at: i}
	isAction := o.role == actionName || o.role == typingName && how == byLabel
	switch {
	case isAction && how != byKey && word == strings.ToUpper(word): // CLICK:(1,2)
		o.link = byCall
	case how == byCall && s.text[i] != '(' && !o.role.hasCoordinates() && o.text != "boxed", how == bySpace: // cat[1, 2, 3, 4]
		o.link = unlinked
	}
	return o
}

func (s *scanner) openBracket(i, start int, opener byte) int {
	c := s.child(s.ownerOf(i), start)
	c.opener = opener
	r := readRun(s.text, skipSpaces(s.text, start), opener != '{')
	switch isCall := c.owner.link == byCall && c.owner.at == i; {
	case isCall && c.owner.text == "boxed":
		c.owner = owner{}
		c.isAnswer = true
	case isCall && c.owner.role == unknownName && len(r.numbers) == 2 && strings.HasPrefix(s.text[r.end:], "),("): // cat(1,2),(3,4)
		c.owner = owner{}
	case isCall, opener == '{':
		c.isRecord = true
		c.allowsBare = false
	}
	s.push(c)
	if len(r.numbers) > 1 {
		s.addRun(r)
		return r.end
	}
	return start
}

func (s *scanner) closeBracket(end int) int {
	if top := s.top(); top.opener != 0 {
		s.previous = top.owner
		s.previousEnd = end
		s.popTo(len(s.scopes) - 1)
	}
	return end
}
