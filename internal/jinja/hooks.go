package jinja

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	engine "github.com/ardanlabs/jinja"
)

// rendering is the state of one call of Render.
type rendering struct {
	*Template
	trace        func(Value) string
	steps, bytes int
}

type kwargs = map[string]Value

// hooks are the functions that rewritten templates call.
var hooks = map[string]func(*rendering, []Value, kwargs) (Value, error){
	"_text":         (*rendering).printText,
	"_print":        (*rendering).print,
	"_assign":       (*rendering).assign,
	"_require":      (*rendering).requireValue,
	"_iterate":      (*rendering).iterate,
	"_enter":        (*rendering).enterMacro,
	"_repeat":       (*rendering).repeat,
	"_range":        (*rendering).makeRange,
	"_trim":         (*rendering).trim,
	"_tojson":       (*rendering).toJSON,
	"_strftime_now": (*rendering).strftime,
}

var errMissing = errors.New("is missing or null")

func (r *rendering) charge(steps, bytes int) error {
	r.steps += steps
	r.bytes += bytes
	if r.steps > maxSteps || r.bytes > maxBytes {
		return ErrLimit
	}
	return nil
}

func (r *rendering) print(args []Value, _ kwargs) (Value, error) {
	v := args[0]
	if !v.IsString() {
		text, err := pythonString(v)
		if err != nil {
			return v, err
		}
		v = engine.NewString(text)
	}
	return v, r.charge(0, len(v.AsString()))
}

func (r *rendering) printText(args []Value, _ kwargs) (Value, error) {
	return r.print(r.texts[args[0].AsInt():], nil)
}

func (r *rendering) assign(args []Value, _ kwargs) (Value, error) {
	const valueBytes = 24
	switch v := args[0]; {
	case v.IsString():
		return v, r.charge(0, len(v.AsString()))
	case v.IsList():
		return v, r.charge(0, valueBytes*v.AsList().Len())
	default:
		return v, nil
	}
}

func (*rendering) requireValue(args []Value, _ kwargs) (Value, error) {
	if args[0].IsUndefined() || args[0].IsNone() {
		return Value{}, fmt.Errorf("%q %w", args[1].AsString(), errMissing)
	}
	return args[0], nil
}

func (r *rendering) iterate(args []Value, _ kwargs) (mark Value, err error) {
	if len(args) > 0 && r.trace != nil {
		mark = engine.NewString(r.trace(args[0]))
	}
	return mark, r.charge(1, 0)
}

func (r *rendering) enterMacro([]Value, kwargs) (Value, error) {
	return Value{}, r.charge(macroSteps, 0)
}

// repeat charges for string * count before the engine allocates the result.
func (r *rendering) repeat(args []Value, _ kwargs) (Value, error) {
	v, count := args[0], args[1]
	if !v.IsString() {
		return v, nil
	}
	if !count.IsInt() {
		return v, errors.New("a string can only be multiplied by an integer literal or variable")
	}
	return v, r.charge(0, len(v.AsString())*int(min(max(count.AsInt(), 0), maxBytes+1)))
}

func (r *rendering) makeRange(args []Value, _ kwargs) (Value, error) {
	start, stop, step := int64(0), args[0].AsInt(), int64(1)
	if len(args) > 1 {
		start, stop = stop, args[1].AsInt()
	}
	if len(args) > 2 {
		step = args[2].AsInt()
	}
	var items []Value
	for i := start; step > 0 && i < stop || step < 0 && i > stop; i += step {
		if err := r.charge(1, 0); err != nil {
			return Value{}, err
		}
		items = append(items, engine.NewInt(i))
	}
	return engine.NewList(items), nil
}

// trim is Python's str.strip, for which U+001C to U+001F are whitespace too.
func (*rendering) trim(args []Value, _ kwargs) (Value, error) {
	text, err := pythonString(args[0])
	if len(args) > 1 {
		return engine.NewString(strings.Trim(text, args[1].AsString())), err
	}
	return engine.NewString(strings.TrimFunc(text, func(c rune) bool { return unicode.IsSpace(c) || c >= 0x1c && c <= 0x1f })), err
}

// toJSON is transformers' tojson filter.
func (*rendering) toJSON(args []Value, options kwargs) (Value, error) {
	if len(args) > 1 || options["ensure_ascii"].IsTruthy() {
		return Value{}, errors.New("tojson supports only the keyword arguments indent, separators and sort_keys")
	}
	f := formatter{comma: ", ", colon: ": ", sorted: options["sort_keys"].IsTruthy()}
	if indent := options["indent"]; indent.IsInt() {
		f.multiline, f.indent, f.comma = true, int(min(indent.AsInt(), maxDepth)), ","
	}
	if s := options["separators"]; s.IsList() {
		f.comma, f.colon = s.AsList().Get(0).AsString(), s.AsList().Get(1).AsString()
	}
	err := f.write(args[0], 0)
	return engine.NewString(string(f.out)), err
}

// fixedDate formats 26 July 2024, the default in Llama 3's templates. Today's
// date would change the tokens from day to day and between nodes.
var fixedDate = strings.NewReplacer("%Y", "2024", "%y", "24", "%m", "07", "%d", "26", "%-d", "26", "%b", "Jul", "%B", "July",
	"%a", "Fri", "%A", "Friday", "%H", "00", "%M", "00", "%S", "00", "%%", "%")

func (*rendering) strftime(args []Value, _ kwargs) (Value, error) {
	return engine.NewString(fixedDate.Replace(args[0].AsString())), nil
}
