package jinja

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// cell is a CSV cell. It is a string, except that it gives its number or
// boolean to operations that need one.
type cell struct {
	column, text string
	parsed       bool
	value        Value
}

// opaque is a Python value that can be printed and compared, but not computed
// with: a decimal, a date or time, or an integer of more than 64 bits.
type opaque struct {
	typeName      string // "decimal", "int" or temporal
	text          string
	label, column string // for errors
}

// temporal is the type of dates, times and the other values of kind rows.Printed.
const temporal = "datetime"

// columnValue returns the value that a JSON string of type t stands for.
func columnValue(text string, t *rows.Type, column string) Value {
	switch {
	case t.Is(rows.Float):
		x, _ := strconv.ParseFloat(text, 64)
		return x
	case t.Is(rows.Cell):
		return &cell{column: column, text: text}
	case t.Is(rows.Decimal):
		return &opaque{"decimal", text, "decimal", column}
	case t.Is(rows.Printed):
		return &opaque{temporal, text, t.Name, column}
	}
	return text
}

// mapEntry returns a member of a map whose keys have the type t.
func mapEntry(text string, t *rows.Type, column string, value Value) entry {
	key := columnValue(text, t, column)
	if t != nil && t.Name == "integer" {
		key = parseInteger(text)
	}
	switch k := key.(type) {
	case *opaque:
		return entry{markup(k.text), key, value}
	case float64:
		if n, ok := exactInt(k); ok {
			return entry{n, key, value}
		}
	}
	return entry{key, key, value}
}

var (
	cellNumberPattern = lazyregexp.New(`^[-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?$`)
	// A missing value, or a number with a unit or separators.
	almostNumberPattern = lazyregexp.New(`^(?i:\s*|#?n/?a|nan|null|none|\PL*\d\PL*)$`)
	// Times in these forms sort like their text.
	sortableTimePattern = lazyregexp.New(`^(\d{4}-\d\d-\d\d)? ?(\d\d:[\d:.]+)?([-+][\d:]+)?$`)
)

// typed returns the number or boolean that the cell spells, or nil.
func (c *cell) typed() Value {
	if c.parsed {
		return c.value
	}
	c.parsed = true
	switch s := strings.Trim(c.text, " \t"); {
	case strings.EqualFold(s, "true"), strings.EqualFold(s, "false"):
		c.value = len(s) == len("true")
	case !cellNumberPattern.MatchString(s):
	case strings.ContainsAny(s, ".eE"):
		c.value, _ = strconv.ParseFloat(s, 64)
	default:
		c.value = parseInteger(s)
	}
	return c.value
}

func (c *cell) ambiguous(use string) failure {
	return refuse("%s may be text or a number for %s; add | string, | int or | float to the column", describe(c), use)
}

// resolveCells replaces the cells among the operands of op by their text or
// their number, according to the other operand.
func (r *rendering) resolveCells(op string, a, b Value) (Value, Value) {
	x, _ := a.(*cell)
	y, _ := b.(*cell)
	switch {
	case x == nil && y == nil:
		return a, b
	case x == nil:
		return a, y.operand(op, a, false)
	case y == nil:
		return x.operand(op, b, true), b
	case op != "+" && op != "==" && op != "<":
		return x.operand(op, y.typed(), true), y.operand(op, x.typed(), false)
	case x.typed() == nil || y.typed() == nil:
		if op == "<" && (x.typed() != nil || y.typed() != nil) && (x.text == "" || y.text == "") {
			panic(fail("cannot compare %s with %s", describe(x), describe(y)))
		}
		return x.text, y.text
	case op == "+", op == "==" && x.text != y.text && r.equal(x.typed(), y.typed(), 0):
		panic(x.ambiguous(fmt.Sprintf("%s with column %.40q", op, y.column)))
	}
	return x.typed(), y.typed()
}

// operand returns the cell's value for op, where "<" stands for all orderings.
func (c *cell) operand(op string, other Value, isLeft bool) Value {
	needsNumber := isNumber(other) || op == "*" || op == "%" && isLeft
	switch {
	case op == "%" && !isLeft && typeName(other) == "str":
		return c // the format decides
	case !needsNumber && (op == "+" || op == "==" || op == "<"):
		return c.text
	case c.typed() != nil:
		return c.typed()
	case op == "==", op == "%" && isLeft && strings.Contains(c.text, "%"),
		op == "*" && (len(c.text) > 32 || !almostNumberPattern.MatchString(c.text)):
		return c.text
	}
	panic(mismatch(c, "a number"))
}

func isNumber(v Value) bool {
	switch v := v.(type) {
	case bool, int, float64:
		return true
	case *opaque:
		return v.typeName != temporal
	}
	return false
}

// parseInteger converts decimal digits with an optional sign.
func parseInteger(s string) Value {
	if n, err := strconv.Atoi(s); err == nil {
		return n
	}
	digits := strings.TrimLeft(s, "+-0")
	if s[0] == '-' {
		digits = "-" + digits
	}
	return &opaque{typeName: "int", text: digits}
}

func (o *opaque) refusal() failure {
	if o.typeName == temporal {
		return refuse("%s can only be printed, or compared with another; add | string to use its text", describe(o))
	}
	return refuse("%s can only be printed or compared; add | float or | string to it", describe(o))
}

// rational returns the exact value of a finite number.
func (r *rendering) rational(v Value) *big.Rat {
	r.step(20)
	switch v := v.(type) {
	case *opaque:
		r.step(len(v.text) * len(v.text) / 64)
		if x, ok := new(big.Rat).SetString(v.text); ok {
			return x
		}
		panic(v.refusal())
	case float64:
		if x := new(big.Rat).SetFloat64(v); x != nil {
			return x
		}
		panic(unsupported("this use of an infinite number or NaN"))
	}
	return big.NewRat(int64(r.integer(v)), 1)
}

// compareOpaque orders two values of which o is one.
func (r *rendering) compareOpaque(o *opaque, a, b Value) int {
	if isNumber(a) && isNumber(b) {
		return r.rational(a).Cmp(r.rational(b))
	}
	if typeName(a) == temporal && typeName(b) == temporal {
		r.step(20)
		x, y := sortableTimePattern.FindStringSubmatch(a.(*opaque).text), sortableTimePattern.FindStringSubmatch(b.(*opaque).text)
		if x != nil && y != nil && len(x[1]) == len(y[1]) && (x[2] == "") == (y[2] == "") && x[3] == y[3] {
			return strings.Compare(x[1]+x[2], y[1]+y[2])
		}
	}
	panic(o.refusal())
}
