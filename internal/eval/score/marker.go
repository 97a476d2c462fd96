package score

import (
	"cmp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Marker says where a reply gives its answer. The empty marker and None mean all of the reply.
type Marker string

// The values of train.task.answer_marker.
const (
	None       Marker = "none"
	Boxed      Marker = "boxed"       // \boxed{42}
	Tags       Marker = "tags"        // <answer>42</answer>
	Hashes     Marker = "hashes"      // #### 42
	Line       Marker = "line"        // Answer: 42
	Phrase     Marker = "phrase"      // The answer is 42.
	LastNumber Marker = "last_number" // a box, or else the last number
)

const answerOpen, answerClose = "<answer>", "</answer>"

var (
	hashesMarker = lazyregexp.New(`####+`)
	lineMarker   = lazyregexp.New(`(?i)\banswer[ *_]*[:：](?:\*\*|__)?`)
	phraseMarker = lazyregexp.New(`(?i)\banswer is\b(?:\*\*|__)? ?[:：]?(?:(?:\*\*|__)\s)?`)
	// afterAnswer matches the end of a number, a formula or an option's letter that a sentence or a reason follows.
	afterAnswer   = lazyregexp.New(`[\d)$}*]\.\s+\p{Lu} ?\p{Ll}|(?:[\d)$}*]|^[A-Z])(?:, as|,? because|,? since) `)
	secondThought = lazyregexp.New(`\.\s+(?:Or|No|Not|Maybe|Perhaps|Wait|Actually|Alternatively|Also)\b`)
	// resultLine matches the last line of a worked solution, such as "#### 72" or "The answer is: 72".
	resultLine = lazyregexp.New(`\n(?:####|A:|(?i:(?:the )?(?:final )?answer(?: is:?|:))) *(\S.*?)\s*$`)
	// fieldLine matches a line such as "Confidence: 90%", with its name and its value.
	fieldLine  = lazyregexp.New(`^[-*_# ]*(\pL[\pL ]{0,24})[*_]*[:：](.*)`)
	resultName = lazyregexp.New(`^(?i:(final )?(answer|result))$`)
	// bareBox is TeX's form without braces, as in $\boxed 2$.
	bareBox = lazyregexp.New(`^\\boxed +([0-9A-Za-z])[\s$.]`)
)

// Find returns the answer in the last complete marker of a text without reasoning. If a limit has cut the text
// off, its last line and its last number are not complete. Only the end of a very long text is searched.
func (m Marker) Find(text string, cutOff bool) (answer string, found bool) {
	text = text[max(len(text)-maxBytes, 0):]
	if cutOff && (m == Hashes || m == Line || m == Phrase) {
		text = text[:strings.LastIndexByte(text, '\n')+1]
	}
	switch m {
	case Tags:
		answer = lastTagged(text)
	case Hashes:
		answer = strings.TrimRight(lineAfterLast(hashesMarker, text), "#")
		answer = cmp.Or(lineAfterLast(lineMarker, answer), answer)
	case Line:
		answer = lineAfterLast(lineMarker, text)
	case Phrase:
		answer = phraseAnswer(text)
	case Boxed, LastNumber:
		if answer = lastBox(text); answer == "" && m == LastNumber && !cutOff {
			answer = lastNumber(cmp.Or(lastTagged(text), resultField(text), text))
		}
		return answer, answer != ""
	}
	if box := lastBox(answer); box != "" {
		answer = box
	}
	answer = strings.TrimSpace(answer)
	return answer, answer != ""
}

// FindExpected is Find for a row's reference. A published solution keeps its own marker, whichever the
// prompt asks for, and a bare expression such as x+1 has no last number.
func (m Marker) FindExpected(text string) (answer string, found bool) {
	if m == "" || m == None {
		return "", false
	}
	for _, marker := range []Marker{m, Boxed, Tags} {
		if marker == LastNumber {
			continue
		} else if answer, found = marker.Find(text, false); found {
			return answer, true
		}
	}
	if result := resultLine.FindStringSubmatch(text); result != nil {
		return result[1], true
	}
	if m != LastNumber || isExpression(text) {
		return "", false
	}
	return m.Find(text, false)
}

// Reply returns a reply that gives an answer as the marker requires.
func (m Marker) Reply(answer string) string {
	switch m {
	case Boxed:
		return `So it is $\boxed{` + answer + `}$ in 2 steps.`
	case Tags:
		return answerOpen + answer + answerClose
	case Hashes:
		return "That took 2 steps.\n#### " + answer
	case Line:
		return "That took 2 steps.\nAnswer: " + answer
	case Phrase:
		return "After 2 steps, the answer is " + answer
	case LastNumber:
		return "After 2 steps, it is " + answer + "."
	}
	return answer
}

// lineAfterLast returns the first text after the last marker that has any, up to the end of its line or of the
// LaTeX group that holds the marker.
func lineAfterLast(marker lazyregexp.Regexp, text string) string {
	for _, at := range slices.Backward(marker.FindAllStringIndex(text, -1)) {
		rest, inGroup := text[at[1]:], opensGroup(text[max(at[0]-maxValueBytes, 0):at[0]])
		if after, closes := strings.CutPrefix(strings.TrimLeft(rest, " "), "}"); inGroup && closes { // \text{Answer: } 72
			rest, inGroup = after, false
		}
		for line := range strings.Lines(rest) {
			if inGroup && strings.Count(line, "}") > strings.Count(line, "{") { // \text{The answer is B}
				line, _, _ = strings.Cut(line, "}")
			}
			if line = strings.TrimSpace(line); line != "" && line != "$$" && line != `\[` { // display math opens on a line of its own
				return line
			}
		}
	}
	return ""
}

// opensGroup reports whether the last line of text ends inside the argument of a LaTeX command.
func opensGroup(text string) bool {
	line := text[strings.LastIndexByte(text, '\n')+1:]
	return strings.Contains(line, `\`) && strings.Count(line, "{") > strings.Count(line, "}")
}

// phraseAnswer returns what follows the last "answer is", without the reasons or sentences after it, unless
// those take it back. A text without the phrase may have a box.
func phraseAnswer(text string) string {
	answer := lineAfterLast(phraseMarker, text)
	if end := afterAnswer.FindStringIndex(answer); end != nil && !secondThought.MatchString(answer[end[0]+1:]) {
		answer = answer[:end[0]+1]
	}
	if !strings.HasSuffix(answer, "..") {
		answer = strings.TrimSuffix(answer, ".")
	}
	return cmp.Or(answer, lastBox(text))
}

// resultField returns the value of an answer or result among the named fields that end a text, or "".
func resultField(text string) string {
	for text = strings.TrimSpace(text); text != ""; {
		start := strings.LastIndexByte(text, '\n') + 1
		field := fieldLine.FindStringSubmatch(text[start:])
		if field == nil {
			break
		}
		if resultName.MatchString(field[1]) {
			return field[2]
		}
		text = strings.TrimSpace(text[:start])
	}
	return ""
}

func lastTagged(text string) string {
	start := strings.LastIndex(text[:max(strings.LastIndex(text, answerClose), 0)], answerOpen)
	if start < 0 {
		return ""
	}
	answer, _, _ := strings.Cut(text[start+len(answerOpen):], answerClose)
	return answer
}

// lastBox returns the content of the last box that is closed and not empty, or "". An empty one only
// repeats the instruction.
func lastBox(text string) (answer string) {
	type box struct{ start, depth int }
	var open []box
	for i, depth := 0, 0; i < len(text); i++ {
		switch text[i] {
		case '\\':
			if rest := text[i:]; strings.HasPrefix(rest, `\boxed `) {
				if m := bareBox.FindStringSubmatch(rest[:min(len(rest), 16)] + " "); m != nil {
					answer = m[1]
				}
			}
			i++ // \{ and \} do not nest
		case '{':
			before := strings.TrimRight(text[max(i-16, 0):i], " ")
			depth++
			if len(open) < maxDepth &&
				(strings.HasSuffix(before, `\boxed`) || strings.HasSuffix(before, `\fbox`) || strings.HasSuffix(before, `\framebox`)) {
				open = append(open, box{i + 1, depth})
			}
		case '}':
			if n := len(open) - 1; n >= 0 && open[n].depth == depth {
				if content := strings.TrimSpace(text[open[n].start:i]); content != "" {
					answer = content
				}
				open = open[:n]
			}
			depth--
		}
	}
	return answer
}
