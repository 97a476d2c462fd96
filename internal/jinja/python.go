package jinja

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	engine "github.com/ardanlabs/jinja"
	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/rows"
)

const maxDepth = 100

var errDepth = fmt.Errorf("a value is nested more than %d levels deep", maxDepth)

// FromJSON converts JSON as Python does: keys keep their order, and integers
// stay distinct from floats.
func FromJSON(j gjson.Result) (Value, error) { return fromJSON(j, 0) }

func fromJSON(j gjson.Result, depth int) (Value, error) {
	switch j.Type {
	case gjson.Null:
		return engine.None(), nil
	case gjson.String:
		return engine.NewString(j.Str), nil
	case gjson.True, gjson.False:
		return engine.NewBool(j.Bool()), nil
	case gjson.Number:
		if n, err := strconv.ParseInt(j.Raw, 10, 64); err == nil {
			return engine.NewInt(n), nil
		}
		return engine.NewFloat(j.Num), nil
	}
	if depth > maxDepth {
		return Value{}, errDepth
	}
	v := engine.NewList(nil)
	if j.IsObject() {
		v = engine.NewDict()
	}
	for key, member := range j.ForEach {
		item, err := fromJSON(member, depth+1)
		if err != nil {
			return Value{}, err
		}
		if v.IsDict() {
			v.AsDict().Set(key.Str, item)
		} else {
			v.AsList().Append(item)
		}
	}
	return v, nil
}

// pythonString is Python's str.
func pythonString(v Value) (string, error) {
	switch {
	case v.IsString():
		return v.AsString(), nil
	case v.IsUndefined():
		return "", nil
	}
	f := formatter{repr: true, comma: ", ", colon: ": "}
	err := f.write(v, 0)
	return string(f.out), err
}

// formatter writes values as Python's json.dumps or repr does.
type formatter struct {
	repr, sorted, multiline bool
	indent                  int
	comma, colon            string
	out                     []byte
}

func (f *formatter) write(v Value, depth int) error {
	switch {
	case depth > maxDepth:
		return errDepth
	case len(f.out) > maxBytes:
		return ErrLimit
	case v.IsList():
		return f.container("[]", v.AsList().Len(), depth, v.AsList().Get)
	case v.IsDict():
		keys := v.AsDict().Keys
		if f.sorted {
			keys = slices.Sorted(slices.Values(keys))
		}
		return f.container("{}", len(keys), depth, func(i int) Value {
			f.quote(keys[i])
			f.out = append(f.out, f.colon...)
			return v.AsDict().Data[keys[i]]
		})
	case v.IsString():
		f.quote(v.AsString())
	case v.IsFloat():
		f.out = appendFloat(f.out, v.AsFloat())
	case f.repr || v.IsInt():
		f.out = append(f.out, v.String()...)
	case v.IsBool():
		f.out = strconv.AppendBool(f.out, v.AsBool())
	case v.IsNone():
		f.out = append(f.out, "null"...)
	default:
		return fmt.Errorf("tojson: cannot serialize %s", v)
	}
	return nil
}

// container writes n items between brackets. item may write a key first.
func (f *formatter) container(brackets string, n, depth int, item func(int) Value) error {
	f.out = append(f.out, brackets[0])
	for i := range n {
		if i > 0 {
			f.out = append(f.out, f.comma...)
		}
		f.newline(depth + 1)
		if err := f.write(item(i), depth+1); err != nil {
			return err
		}
	}
	if n > 0 {
		f.newline(depth)
	}
	f.out = append(f.out, brackets[1])
	return nil
}

func (f *formatter) newline(depth int) {
	if f.multiline {
		f.out = append(append(f.out, '\n'), strings.Repeat(" ", depth*f.indent)...)
	}
}

var singleQuoted = strings.NewReplacer(`\\`, `\\`, `\"`, `"`, `'`, `\'`)

func (f *formatter) quote(s string) {
	switch {
	case !f.repr:
		f.out = rows.AppendString(f.out, s)
	case strings.Contains(s, "'") && !strings.Contains(s, `"`):
		f.out = strconv.AppendQuote(f.out, s)
	default:
		q := strconv.Quote(s)
		f.out = append(f.out, "'"+singleQuoted.Replace(q[1:len(q)-1])+"'"...)
	}
}

func appendFloat(b []byte, x float64) []byte {
	switch a := math.Abs(x); {
	case a != 0 && (a < 1e-4 || a >= 1e16):
		return strconv.AppendFloat(b, x, 'e', -1, 64)
	case x == math.Trunc(x):
		return strconv.AppendFloat(b, x, 'f', 1, 64)
	}
	return strconv.AppendFloat(b, x, 'f', -1, 64)
}
