package boxes

import (
	"slices"
	"strings"
)

// This file reads elements and strings, and decides whether their content is text.

// readElement reads the tag at i, if there is one.
func (s *scanner) readElement(i int) int {
	t, found := readTag(s.text, i)
	if !found {
		return i + 1
	}
	if t.isClosing {
		s.closeElement(t.name)
		return t.end
	}
	c := s.child(owner{name: s.name(t.name), link: byKey, at: t.end}, t.end)
	c.element = t.name
	if t.name == "parameter" {
		c.owner.name = s.name(t.key)
	} else if slices.Contains([]string{"box", "quad", "point"}, t.name) {
		c.owner.role = qwenName
	}
	hasCoordinates := s.readAttributes(t, c.owner)
	if s.closingTags == nil {
		s.closingTags = lastClosingTags(s.text)
	}
	isClosed := s.closingTags[t.name] > i
	switch role := c.owner.role; {
	case t.isEmpty, !isClosed && !role.hasCoordinates() && role != reasoningName && !(hasCoordinates && role == textName):
		return t.end
	case hasCoordinates, role == textName && t.name != "parameter":
		c.owner = owner{}
		c.inText = true
	case role.hasCoordinates():
		c.inText = c.inValue
		c.allowsBare = c.allowsBare && !isClosed
	case t.name == "parameter":
		s.setValueKind(&c, s.text[t.end:skip(s.text, t.end, func(c byte) bool { return c != '<' })])
	case role == reasoningName:
		c.owner = owner{}
		c.inReasoning = true
	case role == answerName:
		c.owner = owner{}
		c.isAnswer = true
		c.inReasoning = false
	case c.owner.axis.letter == 0 && role != endpointName:
		c.owner = owner{}
		c.allowsBare = false
	}
	s.push(c)
	return t.end
}

func (s *scanner) closeElement(element string) {
	for n := len(s.scopes) - 1; n > 0; n-- {
		if s.scopes[n].element == element {
			s.popTo(n)
			break
		}
	}
	if element == "think" {
		s.popTo(1)
		s.top().inReasoning = false
		s.top().hasWords = false
	}
}

// readAttributes reports whether those of a tag have coordinates.
func (s *scanner) readAttributes(t tag, element owner) bool {
	c := s.child(element, 0)
	c.inText = c.inValue
	c.allowsBare = false
	c.isRecord = true
	before := len(s.shapes)
	s.scanPart(s.text[t.attributes:t.end-1], t.attributes, nil, c)
	return slices.ContainsFunc(s.shapes[before:], Shape.IsCoordinate)
}

// readString reads the string that begins at i, if there is one.
func (s *scanner) readString(i int) int {
	opening, closing := s.text[i:i+1], s.text[i:i+1]
	if triple := strings.Repeat(opening, 3); strings.HasPrefix(s.text[i:], triple) {
		opening, closing = triple, triple
	} else if opening != `"` && opening != "'" {
		opening, closing = "“", "”"
	}
	start := i + len(opening)
	if isWordByte(byteAt(s.text, i-1)) || i < s.unclosedTo[closing] { // an apostrophe, or inches
		return start
	}
	top := s.top()
	end, found := closingQuote(s.text, start, closing, top.opener != 0 || len(closing) > 1)
	if !found {
		if s.unclosedTo == nil {
			s.unclosedTo = map[string]int{}
		}
		s.unclosedTo[closing] = end
		return start
	}
	after := end + len(closing)
	content, offsets := unescape(s.text[start:end])
	c := s.child(s.ownerOf(i), 0)
	if c.owner.link == byCall && s.text[skipSpaces(s.text, top.start)] != s.text[i] { // not the first argument
		c.owner = owner{}
	} else if c.owner.link == unlinked && top.opener == '[' && top.owner.link == byKey { // a later item of a list
		c.owner = top.owner
	}
	if n, isNumber := readNumber(s.text, start); isNumber && n.end == end {
		s.addAxis(c.owner, n)
	} else if strings.ContainsAny(content, "0123456789") {
		isWhole := len(s.scopes) == 1 && c.owner.link == unlinked && !top.hasWords && skipSpaces(s.text, after) == len(s.text)
		if c.isAnswer = isWhole && top.isAnswer; !c.isAnswer {
			s.setValueKind(&c, content)
		}
		s.scanPart(content, start, offsets, c)
	}
	s.top().hasWords = true
	return after
}

// setValueKind makes a string or a parameter text, unless its name says that it holds something else.
func (s *scanner) setValueKind(c *scope, content string) {
	isKeyed := c.owner.link == byKey
	switch role := c.owner.role; {
	case (role.hasCoordinates() || role == endpointName || role == sizeName || c.owner.axis.letter != 0) && !hasWords(content):
	case role == reasoningName && isKeyed:
		c.owner = owner{}
		c.inReasoning = true
		c.allowsBare = true
	case role == answerName && c.owner.link != unlinked:
		c.owner = owner{}
		c.allowsBare = false
	default:
		c.owner = owner{}
		c.inText = true
		c.inValue = true
	}
}

// hasWords reports whether a text has letters outside its tags and numbers.
func hasWords(text string) bool {
	for i := 0; i < len(text); i++ {
		if r := readRun(text, i, false); r.numbers != nil {
			i = r.end - 1
		} else if text[i] == '<' {
			if t, found := readTag(text, i); found {
				i = t.end - 1
			}
		} else if isLetter(text[i]) || text[i] >= 0x80 {
			return true
		}
	}
	return false
}

// scanPart adds the shapes of a string's content or of a tag's attributes. See unescape for offsets.
func (s *scanner) scanPart(part string, start int, offsets []int, top scope) {
	if s.depth == maxStringDepth || part == "" {
		return
	}
	top.owner.at = 0
	for _, shape := range scan(part, top, s.names, s.depth+1) {
		for i := range shape.numbers {
			n := &shape.numbers[i]
			length := n.end - n.start
			if offsets != nil {
				n.start = offsets[n.start]
			}
			n.start += start
			n.end = n.start + length
		}
		s.shapes = append(s.shapes, shape)
	}
	s.cornerOf = 0
}
