package boxes

import (
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// This file reads the pieces of a text: runs of numbers, tags, strings and the names before values.

const (
	spaces = " \t\r\n"
	// contextBytes bounds the text before some numbers that can say what they are.
	contextBytes = 80
	maxTagBytes  = 4096
)

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isLetter(c byte) bool { return 'a' <= c|0x20 && c|0x20 <= 'z' }

func isWordByte(c byte) bool { return isLetter(c) || isDigit(c) || c == '_' }

// byteAt returns 0 outside the text.
func byteAt(text string, i int) byte {
	if i < 0 || i >= len(text) {
		return 0
	}
	return text[i]
}

func skip(text string, i int, is func(byte) bool) int {
	for i < len(text) && is(text[i]) {
		i++
	}
	return i
}

func skipSpaces(text string, i int) int { return len(text) - len(strings.TrimLeft(text[i:], spaces)) }

func lastBytes(text string) string { return text[max(len(text)-contextBytes, 0):] }

func lastWord(text string) string {
	i := len(text)
	for i > 0 && (isWordByte(text[i-1]) || text[i-1] == '-' && isLetter(byteAt(text, i-2))) {
		i--
	}
	return text[i:]
}

// readNumber returns the numeral at i, if there is one.
func readNumber(text string, i int) (_ number, found bool) {
	end := i
	if sign := byteAt(text, end); sign == '-' || sign == '+' {
		end++
	}
	if !isDigit(byteAt(text, end)) && (byteAt(text, end) != '.' || !isDigit(byteAt(text, end+1))) {
		return number{}, false
	}
	end = skip(text, end, isDigit)
	if next := byteAt(text, end+1); byteAt(text, end) == '.' && (isDigit(next) || next == ',' || next == ']') { // NumPy prints [1., 2.]
		end = skip(text, end+1, isDigit)
	}
	if byteAt(text, end)|0x20 == 'e' {
		exponent := end + 1
		if sign := byteAt(text, exponent); sign == '-' || sign == '+' {
			exponent++
		}
		if isDigit(byteAt(text, exponent)) {
			end = skip(text, exponent, isDigit)
		}
	}
	value, _ := strconv.ParseFloat(text[i:end], 64) // infinite if it is out of range
	return number{value, i, end}, true
}

// run is numbers with only separators between them.
type run struct {
	numbers    []number
	start, end int
	isUnusual  bool // more than commas separate them, as in 1 2, <1><2> or "1", "2"
	isForeign  bool // they have a unit of their own, as in 50% or <loc_12>
}

// numberToken matches a number that is written as a token, such as <412> or <loc_12>.
var numberToken = lazyregexp.New(`^<(\|?(?:loc|x|y|bin|coord)_?)?(\d+)\|?>`)

// add appends the number at i, with its quotes or unit, and reports whether there is one.
func (r *run) add(text string, i int, allowsQuotes bool) bool {
	if c := byteAt(text, i); c == '<' {
		m := numberToken.FindStringSubmatchIndex(text[i:min(i+contextBytes, len(text))])
		if m == nil {
			return false
		}
		n, _ := readNumber(text, i+m[4])
		r.numbers = append(r.numbers, n)
		r.end = i + m[1]
		r.isUnusual = true
		r.isForeign = r.isForeign || m[2] >= 0
		return true
	} else if allowsQuotes && (c == '"' || c == '\'') {
		n, found := readNumber(text, i+1)
		if !found || byteAt(text, n.end) != c {
			return false
		}
		r.numbers = append(r.numbers, n)
		r.end = n.end + 1
		r.isUnusual = true
		return true
	}
	n, found := readNumber(text, i)
	rest := text[n.end:]
	switch {
	case !found:
		return false
	case strings.HasPrefix(rest, "px"):
		r.end = n.end + len("px")
		r.isUnusual = true
	case strings.HasPrefix(rest, "%"):
		r.end = n.end + len("%")
		r.isForeign = true
	case isWordByte(byteAt(rest, 0)):
		return false
	default:
		r.end = n.end
	}
	r.numbers = append(r.numbers, n)
	return true
}

// readRun returns the run at i, which may be empty. With allowsQuotes, its numbers may be strings.
func readRun(text string, i int, allowsQuotes bool) run {
	r := run{start: i}
	hasComma := true
	for r.add(text, i, allowsQuotes) {
		r.isUnusual = r.isUnusual || !hasComma
		allowsQuotes = text[r.start] == '"' || text[r.start] == '\''
		i = skipSpaces(text, r.end)
		rest := text[i:]
		hasComma = strings.HasPrefix(rest, ",") || strings.HasPrefix(rest, "，")
		switch {
		case strings.HasPrefix(rest, "，"):
			i = skipSpaces(text, i+len("，"))
		case hasComma, strings.HasPrefix(rest, ";"):
			i = skipSpaces(text, i+1)
		case i == r.end && byteAt(text, i) != '<':
			return r
		}
	}
	return r
}

// amountOrDate matches a pair such as 1,500 or 12, 2024.
var amountOrDate = lazyregexp.New(`^(?:-?\d{1,3},\d{3}(?:\.\d\d)?|[1-3]?\d, ?(?:19|20)\d\d|(?:19|20)\d\d, ?(?:(?:19|20)\d\d|1?\d))$`)

// tag is <name attributes>, </name>, <parameter=name>, or a special token such as <|name_start|>.
type tag struct {
	name, key       string // key follows =
	isClosing       bool
	isEmpty         bool // <name/>
	attributes, end int  // the offsets after its name and after its >
}

// readTag returns the tag at the < at i, if there is one.
func readTag(text string, i int) (t tag, found bool) {
	text = text[:min(i+maxTagBytes, len(text))]
	start := skip(text, i+1, func(c byte) bool { return c == '|' || c == '/' })
	t.attributes = skip(text, start, func(c byte) bool { return isWordByte(c) || c == '-' })
	t.name = text[start:t.attributes]
	if !isLetter(byteAt(text, start)) || !strings.ContainsRune(spaces+">|/=", rune(byteAt(text, t.attributes))) {
		return t, false
	}
	if text[t.attributes] == '=' {
		end := skip(text, t.attributes+1, isWordByte)
		t.key = text[t.attributes+1 : end]
		t.attributes = end
	}
	length := strings.IndexAny(text[t.attributes:], "<>")
	if length < 0 || text[t.attributes+length] != '>' {
		return t, false
	}
	t.end = t.attributes + length + 1
	t.isEmpty = text[t.end-2] == '/'
	t.isClosing = strings.Contains(text[i:start], "/")
	if text[i+1] == '|' {
		opened := strings.TrimPrefix(strings.TrimSuffix(t.name, "_start"), "begin_of_")
		t.name = strings.TrimPrefix(strings.TrimSuffix(opened, "_end"), "end_of_")
		t.isClosing = t.isClosing || t.name != opened
	}
	return t, true
}

// lastClosingTags returns the offset of each element's last closing tag.
func lastClosingTags(text string) map[string]int {
	last := map[string]int{}
	for i := range len(text) {
		if text[i] != '<' {
			continue
		}
		if t, found := readTag(text, i); found && t.isClosing {
			last[t.name] = i
		}
	}
	return last
}

// closingQuote returns the offset of the quote that ends a string whose content begins at i. If there is
// none, it returns the offset at which the search ended.
func closingQuote(text string, i int, quote string, isMultiline bool) (_ int, found bool) {
	for ; i < len(text) && (isMultiline || text[i] != '\n'); i++ {
		if text[i] == '\\' {
			i++
		} else if strings.HasPrefix(text[i:], quote) && (quote != "'" || !isWordByte(byteAt(text, i+1))) {
			return i, true
		}
	}
	return i, false
}

// unescape returns a string's content, and the offset in raw of each of its bytes. That is nil if they are equal.
// It resolves only the escapes that affect the syntax.
func unescape(raw string) (content string, offsets []int) {
	if !strings.Contains(raw, `\`) {
		return raw, nil
	}
	out := make([]byte, 0, len(raw))
	for i := 0; i < len(raw); i++ {
		c := raw[i]
		offsets = append(offsets, i)
		if k := strings.IndexByte(`"'\/nrt`, byteAt(raw, i+1)); c == '\\' && k >= 0 {
			c = "\"'\\/\n\r\t"[k]
			i++
		} else if k := slices.Index([]string{`\u003c`, `\u003e`}, raw[i:min(i+len(`\u003c`), len(raw))]); k >= 0 {
			c = "<>"[k]
			i += len(`u003c`)
		}
		out = append(out, c)
	}
	return string(out), offsets
}

// link is the way in which a name is attached to the value after it.
type link int

const (
	unlinked link = iota
	byKey         // "name": 1, name=1, an element, or name: 1 in braces
	byLabel       // name: 1
	bySpace       // name (1, 2)
	byCall        // name(1, 2)
)

// nameBefore returns the word that ends before, apart from the punctuation of its link.
func nameBefore(before string) (word string, _ link) {
	trimmed := lastBytes(strings.TrimRight(before, spaces+"*`"))
	stem := strings.TrimRight(strings.TrimSuffix(trimmed, "："), ":=")
	if stem == trimmed {
		word = lastWord(trimmed)
		switch gap := before[len(strings.TrimRight(before, spaces+"*`")):]; {
		case word == "" || strings.Contains(gap, "\n"):
			return "", unlinked
		case gap == "":
			return word, byCall
		}
		return word, bySpace
	}
	how := byLabel
	stem = strings.TrimRight(stem, " *")
	if unquoted := strings.TrimRight(stem, `"'`); unquoted != stem || strings.HasSuffix(trimmed, "=") {
		stem = strings.TrimRight(unquoted, `\`)
		how = byKey
	}
	return lastWord(stem), how
}
