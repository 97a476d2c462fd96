package jinja

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/unicode15"
)

// str is Python's str.
func (r *rendering) str(v Value) string {
	if s, ok := asText(v); ok {
		return s
	}
	switch v := v.(type) {
	case undefined:
		return ""
	case *opaque:
		return v.text
	}
	return r.repr(v)
}

// repr is Python's repr.
func (r *rendering) repr(v Value) string {
	p := printer{rendering: r, comma: ", ", colon: ": "}
	p.value(v, 0)
	return string(p.buf)
}

// toJSON is transformers' tojson filter, which is Python's json.dumps.
func toJSON(c *call) Value {
	p := printer{rendering: c.rendering, json: true, ascii: c.truth(c.args[0]), sorted: c.truth(c.args[3]), comma: ", ", colon: ": "}
	if indent := c.args[1]; indent != nil && typeName(c.self) != "str" {
		p.multiline = true
		p.indent = c.indentation(indent)
		p.comma = ","
	}
	if c.args[2] != nil {
		separators := c.items(c.args[2])
		if len(separators) != 2 {
			panic(refuse("the separators of the filter tojson must be two strings"))
		}
		p.comma, p.colon = c.text(separators[0]), c.text(separators[1])
	}
	p.value(c.self, 0)
	return string(p.buf)
}

// indentation converts a number of spaces or a string.
func (r *rendering) indentation(v Value) string {
	if n, ok := r.index(v); ok {
		return r.repeat(" ", n)
	}
	return r.text(v)
}

// printer writes values as Python's repr or json.dumps does.
type printer struct {
	*rendering
	json, ascii, sorted, multiline bool
	lenient                        bool // in JSON, NaN is null, and decimals and times are strings
	indent, comma, colon           string
	buf                            []byte
}

func (p *printer) put(s string) {
	p.alloc(1, len(s))
	p.buf = append(p.buf, s...)
}

func (p *printer) either(python, json string) {
	if p.json {
		python = json
	}
	p.put(python)
}

func (p *printer) value(v Value, depth int) {
	checkNesting(depth)
	p.step(2)
	switch v := v.(type) {
	case nil:
		p.either("None", "null")
	case bool:
		p.either([]string{"False", "True"}[boolToInt(v)], strconv.FormatBool(v))
	case int:
		p.put(strconv.Itoa(v))
	case float64:
		s := floatRepr(v)
		if math.IsNaN(v) && p.lenient {
			p.put("null")
		} else if math.IsNaN(v) {
			p.either(s, "NaN")
		} else {
			p.either(s, strings.Replace(s, "inf", "Infinity", 1))
		}
	case string, *cell:
		p.quote(p.text(v))
	case markup:
		p.either("Markup(", "")
		p.quote(string(v))
		p.either(")", "")
	case *Dict:
		p.dict(v, depth)
	case *sequence:
		p.sequence(v, depth)
	case undefined:
		if p.json {
			panic(v.failure())
		}
		p.put("Undefined")
	case *opaque:
		switch {
		case v.typeName == "int":
			p.put(v.text)
		case p.lenient:
			p.quote(v.text)
		default:
			panic(v.refusal())
		}
	case *method:
		panic(refuse("cannot print %s; call it with (), or write [%q] for an item of that name", describe(v), v.name))
	default:
		panic(unsupported("printing %s", describe(v)))
	}
}

func (p *printer) sequence(s *sequence, depth int) {
	open, end := "[", "]"
	switch s.checkSource(); {
	case s.kind == rangeObject || s.kind == generator || p.json && s.kind > tuple:
		panic(refuse("cannot print %s; add | list or | join to it", describe(s)))
	case s.kind == list || p.json:
	case s.kind != tuple:
		open, end = sequenceNames[s.kind]+"([", "])"
	case len(s.items) == 1:
		open, end = "(", ",)"
	default:
		open, end = "(", ")"
	}
	p.container(open, end, len(s.items), depth, func(i int) { p.value(s.items[i], depth+1) })
}

func (p *printer) dict(d *Dict, depth int) {
	entries := d.entries
	if p.sorted {
		p.alloc(len(entries), itemBytes)
		entries = slices.Clone(entries)
		slices.SortStableFunc(entries, func(a, b entry) int { return p.sortOrder(a.key, b.key) })
	}
	p.container("{", "}", len(entries), depth, func(i int) {
		_, isText := asText(entries[i].key)
		quote := strings.Repeat(`"`, boolToInt(p.json && !isText))
		p.put(quote)
		p.value(entries[i].key, depth+1)
		p.put(quote)
		p.put(p.colon)
		p.value(entries[i].value, depth+1)
	})
}

func (p *printer) container(open, end string, n, depth int, item func(int)) {
	p.put(open)
	for i := range n {
		if i > 0 {
			p.put(p.comma)
		}
		p.newline(depth + 1)
		item(i)
	}
	if n > 0 {
		p.newline(depth)
	}
	p.put(end)
}

func (p *printer) newline(depth int) {
	if p.multiline {
		p.put("\n")
		p.step(depth)
		for range depth {
			p.put(p.indent)
		}
	}
}

func (p *printer) quote(s string) {
	quote := '"'
	if !p.json && (!strings.Contains(s, "'") || strings.Contains(s, `"`)) {
		quote = '\''
	}
	p.put(string(quote))
	start := 0
	for i, c := range s {
		if c >= ' ' && c < unicode.MaxASCII && c != quote && c != '\\' {
			continue
		}
		p.step(1)
		if escape := p.escapeOf(c); escape != "" {
			p.step(4)
			p.put(s[start:i])
			p.put(escape)
			_, n := utf8.DecodeRuneInString(s[i:])
			start = i + n
		}
	}
	p.put(s[start:])
	p.put(string(quote))
}

// escapeOf returns the escape of a quote, a backslash or a character other than
// printable ASCII, or "" if it needs none.
func (p *printer) escapeOf(c rune) string {
	if i := strings.IndexRune("\"'\\\n\r\t\b\f", c); i >= 0 && (p.json || i < 6) {
		return `\"\'\\\n\r\t\b\f`[2*i:][:2]
	}
	switch {
	case p.json && c >= ' ' && !p.ascii, !p.json && unicode.IsPrint(c) && !unicode15.IsNewer(c):
		return ""
	case p.json && c > 0xffff:
		high, low := utf16.EncodeRune(c)
		return fmt.Sprintf(`\u%04x\u%04x`, high, low)
	case !p.json && c <= 0xff:
		return fmt.Sprintf(`\x%02x`, c)
	case c > 0xffff:
		return fmt.Sprintf(`\U%08x`, c)
	}
	return fmt.Sprintf(`\u%04x`, c)
}

func floatRepr(x float64) string {
	switch a := math.Abs(x); {
	case math.IsNaN(x):
		return "nan"
	case math.IsInf(x, 0):
		return strings.Repeat("-", boolToInt(x < 0)) + "inf"
	case a != 0 && (a < 1e-4 || a >= 1e16):
		return strconv.FormatFloat(x, 'e', -1, 64)
	case x == math.Trunc(x):
		return strconv.FormatFloat(x, 'f', 1, 64)
	}
	return strconv.FormatFloat(x, 'f', -1, 64)
}
