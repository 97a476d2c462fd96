package jinja

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/unicode15"
)

// isSpace is Python's str.isspace.
func isSpace(c rune) bool { return unicode.IsSpace(c) || c >= 0x1c && c <= 0x1f }

// Python's character classes depend on its version. Those here stay at Unicode 15, because a rendered row decides its split.
func isLetter(c rune) bool { return unicode.IsLetter(c) && !unicode15.IsNewer(c) }

func isAlphanumeric(c rune) bool { return isLetter(c) || unicode.IsNumber(c) && !unicode15.IsNewer(c) }

func isDigit(c rune) bool {
	if unicode.Is(unicode.No, c) { // Go's tables do not say which of these are digits
		panic(unsupported("isdigit of %q", c))
	}
	return unicode.IsDigit(c) && !unicode15.IsNewer(c)
}

func (r *rendering) join(parts []string, separator string) string {
	r.alloc(len(parts), len(separator))
	for _, part := range parts {
		r.alloc(1, len(part))
	}
	return strings.Join(parts, separator)
}

func (r *rendering) repeat(s string, n int) string {
	r.alloc(n, len(s))
	return strings.Repeat(s, max(n, 0))
}

func (r *rendering) replace(s, old, replacement string, count int) string {
	r.search(s, old)
	n := strings.Count(s, old)
	if count >= 0 {
		n = min(n, count)
	}
	if n > 0 {
		r.step(n)
		r.alloc(n, len(replacement))
		r.alloc(1, len(s))
	}
	return strings.Replace(s, old, replacement, n)
}

// strip is str.strip, lstrip or rstrip.
func (r *rendering) strip(s string, chars Value, trim func(string, func(rune) bool) string) string {
	if chars == nil {
		stripped := trim(s, isSpace)
		r.step((len(s) - len(stripped)) / 4)
		return stripped
	}
	set := r.text(chars)
	return trim(s, func(c rune) bool { r.scan(set); return strings.ContainsRune(set, c) })
}

func stripper(trim func(string, func(rune) bool) string) func(*call) Value {
	return func(c *call) Value { return like(c.self, c.strip(c.str(c.self), c.args[0], trim)) }
}

// splitter is str.split or str.rsplit.
func splitter(fromRight bool) func(*call) Value {
	return func(c *call) Value {
		s, limit := c.text(c.self), c.integer(c.args[1])
		cut := cutSpace
		if c.args[0] != nil {
			separator := c.separator(s, c.args[0])
			cut = func(s string, fromRight bool) (string, string, bool) { return cutAt(s, separator, fromRight) }
		} else {
			c.step(len(s) / 4)
			if fromRight {
				s = strings.TrimRightFunc(s, isSpace)
			} else {
				s = strings.TrimLeftFunc(s, isSpace)
			}
		}
		var parts []Value
		for ; limit != 0; limit = max(limit-1, -1) {
			part, rest, found := cut(s, fromRight)
			if !found {
				break
			}
			c.alloc(1, itemBytes)
			parts, s = append(parts, part), rest
		}
		if s != "" || c.args[0] != nil {
			parts = append(parts, s)
		}
		if fromRight {
			slices.Reverse(parts)
		}
		c.alloc(3, itemBytes)
		return NewList(parts)
	}
}

// separator returns v, which will be searched for in s.
func (r *rendering) separator(s string, v Value) string {
	separator := r.text(v)
	if separator == "" {
		panic(fail("empty separator"))
	}
	r.search(s, separator)
	return separator
}

// cutAt returns the part of s up to the first or last separator, and the rest.
func cutAt(s, separator string, fromRight bool) (part, rest string, found bool) {
	if !fromRight {
		return strings.Cut(s, separator)
	} else if i := strings.LastIndex(s, separator); i >= 0 {
		return s[i+len(separator):], s[:i], true
	}
	return s, "", false
}

func cutSpace(s string, fromRight bool) (part, rest string, found bool) {
	if fromRight {
		rest = strings.TrimRightFunc(s, func(c rune) bool { return !isSpace(c) })
		return s[len(rest):], strings.TrimRightFunc(rest, isSpace), rest != ""
	}
	rest = strings.TrimLeftFunc(s, func(c rune) bool { return !isSpace(c) })
	return s[:len(s)-len(rest)], strings.TrimLeftFunc(rest, isSpace), rest != ""
}

// partitioner is str.partition or str.rpartition.
func partitioner(fromRight bool) func(*call) Value {
	return func(c *call) Value {
		s := c.text(c.self)
		separator := c.separator(s, c.args[0])
		part, rest, found := cutAt(s, separator, fromRight)
		parts := []Value{part, separator[:len(separator)*boolToInt(found)], rest}
		if fromRight {
			slices.Reverse(parts)
		}
		return c.sequence(tuple, parts)
	}
}

func (r *rendering) splitLines(s string, keepEnds bool) (lines []string) {
	r.step(len(s) / 2)
	for s != "" {
		r.alloc(1, itemBytes)
		at := strings.IndexAny(s, "\n\r\v\f\x1c\x1d\x1e\u0085\u2028\u2029")
		if at < 0 {
			return append(lines, s)
		}
		_, n := utf8.DecodeRuneInString(s[at:])
		n += boolToInt(strings.HasPrefix(s[at:], "\r\n"))
		lines, s = append(lines, s[:at+n*boolToInt(keepEnds)]), s[at+n:]
	}
	return lines
}

func splitLinesMethod(c *call) Value {
	var lines []Value
	for _, line := range c.splitLines(c.text(c.self), c.truth(c.args[0])) {
		lines = append(lines, line)
	}
	return c.sequence(list, lines)
}

// finder is str.find or str.rfind.
func finder(index func(s, sub string) int) func(*call) Value {
	return func(c *call) Value {
		s, sub := c.text(c.self), c.text(c.args[0])
		part, from, ok := c.substring(s, c.args[1], c.args[2])
		c.search(part, sub)
		if at := index(part, sub); ok && at >= 0 {
			return utf8.RuneCountInString(s[:from+at])
		}
		return -1
	}
}

func indexMethod(c *call) Value {
	at := finder(strings.Index)(c)
	if at == -1 {
		panic(fail("the method index did not find %.40q", c.str(c.args[0])))
	}
	return at
}

func countMethod(c *call) Value {
	sub := c.text(c.args[0])
	part, _, ok := c.substring(c.text(c.self), c.args[1], c.args[2])
	c.search(part, sub)
	n := strings.Count(part, sub)
	c.step(n / 2)
	return n * boolToInt(ok)
}

// affixTest is str.startswith or str.endswith.
func affixTest(has func(s, affix string) bool) func(*call) Value {
	return func(c *call) Value {
		part, _, ok := c.substring(c.str(c.self), c.args[1], c.args[2])
		affixes := c.args[:1]
		if typeName(c.args[0]) == "tuple" {
			affixes = c.items(c.args[0])
		}
		return slices.ContainsFunc(affixes, func(affix Value) bool { return has(part, c.text(affix)) && ok })
	}
}

// allChars is str.isalpha and the like.
func allChars(is func(rune) bool) func(*call) Value {
	return func(c *call) Value {
		s := c.text(c.self)
		c.step(len(s) / 2)
		return s != "" && !strings.ContainsFunc(s, func(c rune) bool { return !is(c) })
	}
}

// justify is str.ljust, rjust or center.
func (r *rendering) justify(v Value, align string, width, fill Value) string {
	text, s := r.str(v), spec{align: align, width: r.integer(width), fill: r.text(fill)}
	if utf8.RuneCountInString(s.fill) != 1 {
		panic(fail("the fill character must be one character"))
	}
	s.width = max(s.width, 0)
	if n := utf8.RuneCountInString(text); align == "^" && s.width > n && s.width%2 == 1 && n%2 == 0 {
		return s.fill + r.justify(v, align, s.width-1, fill) // the odd character goes left
	}
	return r.pad(s, "", text)
}

func justifier(align string) func(*call) Value {
	return func(c *call) Value { return c.justify(c.self, align, c.args[0], c.args[1]) }
}

func zfillMethod(c *call) Value {
	s := c.text(c.self)
	n := boolToInt(strings.HasPrefix(s, "-") || strings.HasPrefix(s, "+"))
	return c.pad(spec{fill: "0", align: "=", width: max(c.integer(c.args[0]), 0)}, s[:n], s[n:])
}

func joinMethod(c *call) Value {
	var parts []string
	for _, item := range c.items(c.args[0]) {
		parts = append(parts, c.text(item))
	}
	return c.join(parts, c.text(c.self))
}

var htmlEscapes = [][2]string{{"&", "&amp;"}, {"<", "&lt;"}, {">", "&gt;"}, {`"`, "&#34;"}, {"'", "&#39;"}}

func (r *rendering) escape(v Value) markup {
	if m, ok := v.(markup); ok {
		return m
	}
	s := r.str(v)
	for _, e := range htmlEscapes {
		s = r.replace(s, e[0], e[1], -1)
	}
	return markup(s)
}

func indentFilter(c *call) Value {
	indent := c.indentation(c.args[0])
	first := c.truth(c.args[1])
	blank := c.truth(c.args[2])
	if _, ok := c.args[0].(markup); ok {
		panic(unsupported("an indentation from the filter safe or escape"))
	}
	lines := c.splitLines(c.join([]string{c.text(c.self), "\n"}, ""), false)
	for i, line := range lines {
		if i == 0 && first || i > 0 && (blank || line != "") {
			lines[i] = c.join([]string{indent, line}, "")
		}
	}
	return like(c.self, c.join(lines, "\n"))
}

func truncateFilter(c *call) Value {
	if typeName(c.args[0]) == "float" || typeName(c.args[3]) == "float" || typeName(c.args[2]) != "str" {
		panic(refuse("the filter truncate needs integers for length and leeway, and a string for end"))
	}
	length := c.integer(c.args[0])
	end := c.text(c.args[2])
	leeway := c.integerOr(c.args[3], 5)
	keep := length - utf8.RuneCountInString(end)
	if length < 0 || keep < 0 || leeway < 0 {
		panic(fail("the filter truncate needs a length of at least that of its end, and a leeway of at least 0"))
	} else if c.length(c.self)-length <= leeway {
		return c.self
	}
	s, _, _ := c.substring(c.text(c.self), nil, keep)
	if at := strings.LastIndexByte(s, ' '); at >= 0 && !c.truth(c.args[1]) {
		s = s[:at]
	}
	return c.arithmetic("+", like(c.self, s), like(c.args[2], end))
}

func wordCountFilter(c *call) Value {
	s := c.str(c.self)
	words := 0
	inWord := false
	c.step(len(s) / 2)
	for _, char := range s {
		isWord := isAlphanumeric(char) || char == '_'
		words, inWord = words+boolToInt(isWord && !inWord), isWord
	}
	return words
}
