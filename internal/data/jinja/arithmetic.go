package jinja

import (
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

var (
	errOverflow     = refuse("the result is an integer of more than 64 bits, which is not supported; add | float to an operand")
	errZeroDivision = fail("division by zero")
)

// number returns v as an int or a float64, if it is a number, a boolean or a cell that spells one.
func (r *rendering) number(v Value) (Value, bool) {
	switch x := v.(type) {
	case int, float64:
		return v, true
	case bool:
		return boolToInt(x), true
	case *cell:
		return r.number(x.typed())
	}
	return nil, false
}

// index returns v if it is an integer.
func (r *rendering) index(v Value) (int, bool) {
	v, _ = r.number(v)
	n, ok := v.(int)
	return n, ok
}

func (r *rendering) integer(v Value) int {
	n, ok := r.index(v)
	if !ok {
		panic(mismatch(v, "an integer"))
	}
	return n
}

// integerOr returns fallback for None.
func (r *rendering) integerOr(v Value, fallback int) int {
	if v == nil {
		return fallback
	}
	return r.integer(v)
}

func (r *rendering) float(v Value) float64 {
	switch n, _ := r.number(v); n := n.(type) {
	case int:
		return float64(n)
	case float64:
		return n
	}
	panic(mismatch(v, "a number"))
}

// sign applies unary + or -.
func (r *rendering) sign(op string, v Value) Value {
	if n, ok := r.index(v); ok {
		return r.integerArithmetic(op, 0, n)
	} else if op == "-" {
		return -r.float(v)
	}
	return r.float(v)
}

// arithmetic applies a binary operator other than ~.
func (r *rendering) arithmetic(op string, a, b Value) Value {
	a, b = r.resolveCells(op, a, b)
	m, aIsInt := r.index(a)
	n, bIsInt := r.index(b)
	x, aIsText := asText(a)
	y, bIsText := asText(b)
	_, aIsMarkup := a.(markup)
	_, bIsMarkup := b.(markup)
	s, aIsSequence := asListOrTuple(a)
	t, bIsSequence := asListOrTuple(b)
	switch {
	case op == "%" && aIsText:
		return r.percentFormat(a, b)
	case aIsInt && bIsInt:
		return r.integerArithmetic(op, m, n)
	case isNumber(a) && isNumber(b):
		return r.floatArithmetic(op, r.float(a), r.float(b))
	case op == "+" && aIsText && bIsText && (aIsMarkup || bIsMarkup):
		return markup(r.join([]string{string(r.escape(a)), string(r.escape(b))}, ""))
	case op == "+" && aIsText && bIsText:
		return r.join([]string{x, y}, "")
	case op == "+" && aIsSequence && bIsSequence && s.kind == t.kind:
		r.alloc(len(s.items)+len(t.items)+2, itemBytes)
		return &sequence{kind: s.kind, items: slices.Concat(s.items, t.items)}
	case op == "*" && aIsInt && (bIsText || bIsSequence):
		return r.arithmetic(op, b, a)
	case op == "*" && aIsText && bIsInt:
		return like(a, r.repeat(x, n))
	case op == "*" && aIsSequence && bIsInt:
		r.alloc(n, len(s.items)*itemBytes)
		return &sequence{kind: s.kind, items: slices.Repeat(s.items, max(n, 0)*min(len(s.items), 1))}
	}
	for _, v := range []Value{a, b} {
		switch typeName(v) {
		case "Undefined", temporal, "decimal":
			panic(mismatch(v, "a number"))
		case "dict_keys", "dict_items":
			panic(unsupported("%s on %s", op, describe(v)))
		}
	}
	panic(fail("cannot apply %s to %s and %s", op, describe(a), describe(b)))
}

func asListOrTuple(v Value) (*sequence, bool) {
	s, ok := v.(*sequence)
	return s, ok && s.kind <= tuple
}

func (r *rendering) integerArithmetic(op string, a, b int) Value {
	if b == 0 && (op == "/" || op == "//" || op == "%") {
		panic(errZeroDivision)
	}
	var result int
	var overflows bool
	switch op {
	case "+":
		result, overflows = a+b, (a+b > a) != (b > 0)
	case "-":
		result, overflows = a-b, (a-b < a) != (b > 0)
	case "*":
		result, overflows = a*b, a != 0 && (a*b/a != b || a == -1 && b == math.MinInt)
	case "/":
		if max(a, b) > 1<<53 || min(a, b) < -1<<53 {
			r.step(20)
			x, _ := big.NewRat(int64(a), int64(b)).Float64()
			return math.Copysign(x, float64(a)/float64(b))
		}
		return float64(a) / float64(b)
	case "//":
		result, overflows = a/b-boolToInt(a%b != 0 && (a < 0) != (b < 0)), a == math.MinInt && b == -1
	case "%":
		result = a%b + b*boolToInt(a%b != 0 && (a < 0) != (b < 0))
	case "**":
		if b < 0 {
			return r.power(float64(a), float64(b))
		}
		result = 1
		for range min(b, 64+b%2) { // only 0, 1 and -1 have higher powers
			r.step(1)
			result = r.integerArithmetic("*", result, a).(int)
		}
	}
	if overflows {
		panic(errOverflow)
	}
	return result
}

func (r *rendering) floatArithmetic(op string, a, b float64) float64 {
	switch op {
	case "+":
		return a + b
	case "-":
		return a - b
	case "*":
		return a * b
	case "**":
		return r.power(a, b)
	}
	if b == 0 {
		panic(errZeroDivision)
	} else if op == "/" {
		return a / b
	}
	// The remainder has the sign of b, and the quotient matches it.
	r.step(1 + max(math.Ilogb(min(math.Abs(a/b), math.MaxFloat64)+1), 0)%2048)
	remainder := math.Mod(a, b)
	quotient := (a - remainder) / b
	if remainder == 0 {
		remainder = math.Copysign(0, b)
	} else if (remainder < 0) != (b < 0) {
		remainder, quotient = remainder+b, quotient-1
	}
	if op == "%" {
		return remainder
	} else if quotient == 0 {
		return math.Copysign(0, a/b)
	}
	floor := math.Floor(quotient)
	return floor + float64(boolToInt(quotient-floor > 0.5))
}

// power rounds correctly. The C library's pow, which Python calls, nearly always
// does, whereas math.Pow is often off in the last digits.
func (r *rendering) power(base, exponent float64) float64 {
	estimate := math.Pow(base, exponent)
	finite := !math.IsInf(base, 0) && !math.IsInf(exponent, 0) && !math.IsNaN(base) && !math.IsNaN(exponent)
	switch {
	case finite && math.IsInf(estimate, 0):
		panic(fail("the result of ** is out of range"))
	case finite && math.IsNaN(estimate):
		panic(unsupported("a fractional power of a negative number"))
	case !finite || estimate == 0 || math.Abs(base) == 1:
		return estimate
	}
	const precision = 192
	x, result := big.NewFloat(math.Abs(base)).SetPrec(precision), big.NewFloat(1).SetPrec(precision)
	whole, fraction := math.Modf(math.Abs(exponent))
	for square, n := new(big.Float).Set(x), uint64(whole); n > 0; n /= 2 {
		r.step(20)
		if n%2 == 1 {
			result.Mul(result, square)
		}
		square.Mul(square, square)
	}
	for i := 0; fraction > 0 && i < precision; i++ {
		r.step(200)
		x.Sqrt(x)
		if fraction *= 2; fraction >= 1 {
			result.Mul(result, x)
			fraction--
		}
	}
	if exponent < 0 {
		result.Quo(big.NewFloat(1), result)
	}
	rounded, _ := result.Float64()
	return math.Copysign(rounded, estimate)
}

// truncate is Python's int of a float.
func truncate(x float64) Value {
	if n, ok := exactInt(math.Trunc(x)); ok {
		return n
	} else if math.IsInf(x, 0) || math.IsNaN(x) {
		panic(fail("cannot convert %v to an integer", x))
	}
	return parseInteger(strconv.FormatFloat(x, 'f', 0, 64))
}

func roundFilter(c *call) Value {
	method := c.text(c.args[1])
	if method == "ceil" || method == "floor" {
		scale := c.arithmetic("**", 10, c.args[0])
		c.float(c.self) // refuses a string, which * would repeat
		scaled := c.arithmetic("*", c.self, scale)
		if x, ok := scaled.(float64); ok && method == "ceil" {
			scaled = truncate(math.Ceil(x))
		} else if ok {
			scaled = truncate(math.Floor(x))
		}
		return c.arithmetic("/", scaled, scale)
	} else if method != "common" {
		panic(refuse("the method of the filter round must be common, ceil or floor"))
	}
	x := c.float(c.self)
	n, isInt := c.index(c.self)
	digits := min(max(c.integerOr(c.args[0], 0), -400), 400)
	switch {
	case isInt && digits >= 0:
		return n
	case c.args[0] == nil:
		return truncate(math.RoundToEven(x))
	case math.IsInf(x, 0) || math.IsNaN(x):
		return x
	}
	c.step(200)
	text := strconv.FormatFloat(x, 'f', max(digits, 0), 64)
	if digits < 0 {
		number, _ := c.number(c.self)
		text = roundToTens(c.rational(number), -digits)
	}
	if isInt {
		return parseInteger(text)
	}
	rounded, _ := strconv.ParseFloat(text, 64)
	return math.Copysign(rounded, x)
}

// roundToTens rounds x to a multiple of 10 ** n, with ties to even.
func roundToTens(x *big.Rat, n int) string {
	zeros := strings.Repeat("0", n)
	unit, _ := new(big.Int).SetString("1"+zeros, 10)
	unit.Mul(unit, x.Denom())
	quotient, remainder := new(big.Int).DivMod(x.Num(), unit, new(big.Int))
	if half := remainder.Lsh(remainder, 1).Cmp(unit); half > 0 || half == 0 && quotient.Bit(0) == 1 {
		quotient.Add(quotient, big.NewInt(1))
	}
	return quotient.String() + zeros
}
