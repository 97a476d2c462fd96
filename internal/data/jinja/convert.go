package jinja

import (
	"math"
	"strconv"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/base/unicode15"
)

// The strings that Python's int and float take.
var (
	intTextPattern   = lazyregexp.New(`^[-+]?[[:alnum:]]+(?:_[[:alnum:]]+)*$`)
	floatTextPattern = lazyregexp.New(`^[-+]?(?i:inf|infinity|nan|(?:` + digits +
		`(?:\.(?:` + digits + `)?)?|\.` + digits + `)(?:e[-+]?` + digits + `)?)$`)
)

// numeral returns s without surrounding whitespace, and with ASCII digits for those of other scripts.
func (r *rendering) numeral(s string) string {
	r.step(10 + 2*len(s))
	return strings.Map(func(c rune) rune {
		if c <= unicode.MaxASCII || !unicode.IsDigit(c) || unicode15.IsNewer(c) {
			return c
		}
		first := c // digits come in runs of ten that start at zero
		for unicode.IsDigit(first - 1) {
			first--
		}
		return '0' + (c-first)%10
	}, strings.TrimFunc(s, unicode.IsSpace))
}

// toFloat is the filter float.
func (r *rendering) toFloat(v, fallback Value) Value {
	if _, ok := r.number(v); ok {
		return r.float(v)
	}
	s, ok := asText(v)
	if o, isOpaque := v.(*opaque); isOpaque && o.typeName != temporal {
		s, ok = o.text, true
	} else if isOpaque || isUndefined(v) {
		panic(mismatch(v, "a number"))
	}
	if s = r.numeral(s); !ok || !floatTextPattern.MatchString(s) {
		return fallback
	} else if strings.HasSuffix(strings.ToLower(s), "nan") {
		return math.NaN()
	}
	x, _ := strconv.ParseFloat(strings.ReplaceAll(s, "_", ""), 64) // infinite if out of range
	return x
}

func intFilter(c *call) Value {
	s, isText := asText(c.self)
	if isText {
		if n, ok := c.parseInBase(c.numeral(s), c.args[1]); ok {
			return n
		}
	}
	if o, ok := c.self.(*opaque); ok && o.typeName != temporal {
		x := c.rational(o)
		return parseInteger(x.Num().Quo(x.Num(), x.Denom()).String())
	} else if n, ok := c.index(c.self); ok {
		return n
	}
	x, ok := c.toFloat(c.self, nil).(float64)
	if !ok || math.IsNaN(x) || isText && math.IsInf(x, 0) {
		return c.args[0]
	}
	return truncate(x)
}

// parseInBase is Python's int of a string.
func (r *rendering) parseInBase(s string, radix Value) (Value, bool) {
	base, _ := r.index(radix)
	prefix, supported := map[int]string{2: "0b", 8: "0o", 10: "", 16: "0x"}[base]
	if !supported {
		panic(unsupported("the base %.20s of the filter int", r.repr(radix)))
	} else if !intTextPattern.MatchString(s) {
		return nil, false
	}
	unsigned := strings.ToLower(strings.TrimLeft(s, "+-"))
	digits := strings.ReplaceAll(strings.TrimPrefix(unsigned, prefix), "_", "")
	if digits == "" || strings.Trim(digits, "0123456789abcdef"[:base]) != "" {
		return nil, false
	}
	signed := s[:len(s)-len(unsigned)] + digits
	if base == 10 {
		return parseInteger(signed), true
	}
	n, err := strconv.ParseInt(signed, base, 64)
	if err != nil {
		panic(errOverflow)
	}
	return int(n), true
}

func absFilter(c *call) Value {
	if n, ok := c.index(c.self); ok {
		return max(n, c.integerArithmetic("-", 0, n).(int))
	}
	return math.Abs(c.float(c.self))
}
