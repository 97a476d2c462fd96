package jinja

import (
	"cmp"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// spec is a conversion of the operator % or a field of str.format.
type spec struct {
	fill, align, sign, grouping, verb string
	zero                              bool
	width, precision                  int // precision is -1 if absent
}

var (
	percentPattern = lazyregexp.New(`^%(\([^()]*\))?([-+ 0]*)(\d{0,9})(\.\d{0,9})?([%srdifFeEgGxXo])`)
	fieldPattern   = lazyregexp.New(`^\{(\w*)(?:!([sr]))?(?::(?:([^{}])?([<>^=]))?([-+ ]?)(0?)(\d{0,9})([,_]?)(\.\d{1,9})?([%sdfFeEgGxXob]?))?\}`)
)

const conversionSteps = 40 // for matching a pattern and formatting a number

func parseSizes(width, precision string) (w, p int) {
	w, _ = strconv.Atoi(width)
	if precision == "" {
		return w, -1
	}
	p, _ = strconv.Atoi(precision[1:])
	return w, p
}

// percentFormat is format % operand.
func (r *rendering) percentFormat(format, operand Value) string {
	if _, ok := format.(markup); ok {
		panic(unsupported("formatting after the filter safe or escape"))
	}
	args := []Value{operand}
	if s, ok := operand.(*sequence); ok && s.kind == tuple {
		args = s.items
	}
	var parts []string
	for rest := r.text(format); ; {
		at := strings.IndexByte(rest, '%')
		if at < 0 {
			parts = append(parts, rest)
			break
		}
		m := percentPattern.FindStringSubmatch(rest[at:])
		if m == nil || m[5] == "%" && m[0] != "%%" {
			panic(unsupported("the format %.8q", rest[at:]))
		}
		r.step(conversionSteps + len(m[0]))
		parts, rest = append(parts, rest[:at]), rest[at+len(m[0]):]
		if m[0] == "%%" {
			parts = append(parts, "%")
			continue
		} else if m[1] != "" {
			d := r.mapping(operand)
			i := r.find(d, m[1][1:len(m[1])-1])
			if i < 0 {
				panic(undefined{m[1]}.failure())
			}
			args = []Value{d.entries[i].value}
		} else if len(args) == 0 {
			panic(fail("not enough arguments for the format %.40q", r.str(format)))
		}
		parts, args = append(parts, r.convert(m, args[0])), args[1:]
	}
	// Python takes anything with subscripts for a mapping, which need not be used.
	if kind := typeName(operand); len(args) > 0 && kind != "dict" && kind != "list" && kind != "range" && kind != "Undefined" {
		panic(fail("too many arguments for the format %.40q", r.str(format)))
	}
	return r.join(parts, "")
}

// convert formats v with a match of percentPattern.
func (r *rendering) convert(m []string, v Value) string {
	flags := m[2]
	s := spec{fill: " ", align: ">", verb: strings.Replace(m[5], "i", "d", 1)}
	s.width, s.precision = parseSizes(m[3], m[4])
	if strings.Contains(flags, "+") {
		s.sign = "+"
	} else if strings.Contains(flags, " ") {
		s.sign = " "
	}
	if strings.Contains(flags, "-") {
		s.align = "<"
	} else if strings.Contains(flags, "0") && s.verb != "s" && s.verb != "r" {
		s.fill, s.align = "0", "="
	}
	switch s.verb {
	case "s":
		return r.formatText(s, r.str(v))
	case "r":
		return r.formatText(s, r.repr(v))
	case "d":
		if x, _ := r.number(v); typeName(x) == "float" {
			v = truncate(x.(float64))
		}
		fallthrough
	case "x", "X", "o":
		return r.formatInteger(s, r.integer(v))
	}
	if o, ok := v.(*opaque); ok && o.typeName != temporal {
		v = r.toFloat(v, nil)
	}
	return r.formatFloat(s, r.float(v))
}

// formatMethod is str.format.
func formatMethod(c *call) Value {
	var parts []string
	named := c.keywords()
	automatic := 0
	numbered := false
	for rest := c.text(c.self); ; {
		at := strings.IndexAny(rest, "{}")
		if at < 0 {
			return c.join(append(parts, rest), "")
		}
		c.step(conversionSteps)
		parts = append(parts, rest[:at])
		rest = rest[at:]
		if len(rest) > 1 && rest[0] == rest[1] {
			parts, rest = append(parts, rest[:1]), rest[2:]
			continue
		}
		m := fieldPattern.FindStringSubmatch(rest)
		if m == nil {
			panic(unsupported("the format %.12q", rest))
		}
		c.step(len(m[0]))
		rest = rest[len(m[0]):]
		i, err := strconv.Atoi(m[1])
		numbered = numbered || err == nil
		if m[1] == "" {
			i = automatic
			err = nil
			automatic = automatic + 1
		}
		var v Value
		if j := c.find(named, m[1]); err != nil && j >= 0 {
			v = named.entries[j].value
		} else if err == nil && i < len(c.extra.positional) && (!numbered || automatic == 0) {
			v = c.extra.positional[i]
		} else {
			panic(fail("no argument for the field %s", m[0]))
		}
		parts = append(parts, c.field(m, v))
	}
}

// field formats v with a match of fieldPattern.
func (r *rendering) field(m []string, v Value) string {
	switch m[2] {
	case "s":
		v = r.str(v)
	case "r":
		v = r.repr(v)
	}
	s := spec{fill: m[3], align: m[4], sign: m[5], zero: m[6] != "", grouping: m[8], verb: m[10]}
	s.width, s.precision = parseSizes(m[7], m[9])
	if s == (spec{precision: -1}) {
		return r.str(v)
	}
	numeric := s.verb != "" && s.verb != "s" || s.sign != "" || s.grouping != "" || s.align == "="
	if c, ok := v.(*cell); ok && c.typed() != nil && s.verb != "s" {
		if numeric || s.zero {
			v = c.typed()
		} else if s.align == "" || s.precision >= 0 {
			panic(c.ambiguous("the format " + m[0]))
		}
	}
	if s.zero {
		s.fill = cmp.Or(s.fill, "0")
	}
	s.fill = cmp.Or(s.fill, " ")
	if text, ok := asText(v); ok && !numeric {
		s.align = cmp.Or(s.align, "<")
		return r.formatText(s, text)
	} else if s.align == "" && s.zero {
		s.align = "="
	}
	if s.grouping != "" && (s.fill == "0" && s.align == "=" || strings.ContainsAny(s.verb, "xXob")) {
		panic(unsupported("the format %q", m[0]))
	}
	x := r.float(v)
	n, isInt := r.index(v)
	switch wantsInt := strings.ContainsAny(s.verb, "dxXob"); {
	case isInt && (wantsInt || s.verb == "") && s.precision < 0:
		return r.formatInteger(s, n)
	case wantsInt || s.verb == "s" || isInt && s.verb == "":
		panic(fail("the format %s does not apply to %s", m[0], describe(v)))
	}
	return r.formatFloat(s, x)
}

func (r *rendering) formatText(s spec, text string) string {
	if s.precision >= 0 {
		text, _, _ = r.substring(text, nil, s.precision)
	}
	return r.pad(s, "", text)
}

func (r *rendering) formatInteger(s spec, n int) string {
	base := map[string]int{"x": 16, "X": 16, "o": 8, "b": 2}[s.verb]
	digits := strings.TrimPrefix(strconv.FormatInt(int64(n), cmp.Or(base, 10)), "-")
	return r.formatNumber(s, n < 0, r.repeat("0", s.precision-len(digits))+digits)
}

func (r *rendering) formatFloat(s spec, x float64) string {
	negative := math.Signbit(x) && !math.IsNaN(x)
	suffix := ""
	precision := s.precision
	x = math.Abs(x)
	if precision < 0 {
		precision = 6
	}
	r.step(precision + 100)
	verb := strings.ToLower(s.verb)
	if verb == "%" {
		verb = "f"
		x = x * 100
		suffix = "%"
	}
	digits := floatRepr(x)
	switch {
	case math.IsInf(x, 0) || math.IsNaN(x) || verb == "" && s.precision < 0:
	case verb == "f" || verb == "e":
		digits = strconv.FormatFloat(x, verb[0], precision, 64)
	default:
		digits = generalFloat(x, max(precision, 1), verb == "")
	}
	return r.formatNumber(s, negative, digits+suffix)
}

// generalFloat is the format g. With keepPoint, fixed notation has a digit after the point.
func generalFloat(x float64, precision int, keepPoint bool) string {
	digits, suffix, _ := strings.Cut(strconv.FormatFloat(x, 'e', precision-1, 64), "e")
	exponent, _ := strconv.Atoi(suffix)
	suffix = "e" + suffix
	if exponent >= -4 && exponent < precision-boolToInt(keepPoint) {
		digits, suffix = strconv.FormatFloat(x, 'f', precision-1-exponent, 64), ""
	}
	if strings.Contains(digits, ".") {
		digits = strings.TrimSuffix(strings.TrimRight(digits, "0"), ".")
	}
	if keepPoint && suffix == "" && !strings.Contains(digits, ".") {
		suffix = ".0"
	}
	return digits + suffix
}

func (r *rendering) formatNumber(s spec, negative bool, digits string) string {
	if s.verb != strings.ToLower(s.verb) {
		digits = strings.ToUpper(digits)
	}
	if s.grouping != "" {
		end := len(digits) - len(strings.TrimLeft(digits, "0123456789"))
		whole, tail := digits[:end], digits[end:]
		for i := end - 3; i > 0; i -= 3 {
			whole = whole[:i] + s.grouping + whole[i:]
		}
		digits = whole + tail
	}
	if negative {
		return r.pad(s, "-", digits)
	}
	return r.pad(s, strings.TrimPrefix(s.sign, "-"), digits)
}

func (r *rendering) pad(s spec, sign, text string) string {
	r.scan(text)
	missing := max(s.width-len(sign)-utf8.RuneCountInString(text), 0)
	before, between := missing, 0
	switch s.align {
	case "<":
		before = 0
	case "^":
		before = missing / 2
	case "=":
		before, between = 0, missing
	}
	return r.join([]string{r.repeat(s.fill, before), sign, r.repeat(s.fill, between), text, r.repeat(s.fill, missing-before-between)}, "")
}
