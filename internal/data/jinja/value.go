package jinja

import (
	"fmt"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Value is a template value: nil for None, a bool, an int, a float64, a string,
// a *Dict, or a result of NewList or FromJSON. All values are comparable.
type Value = any

// undefined is the value of a missing variable, attribute or item.
type undefined struct{ name string }

func (u undefined) failure() failure { return fail("%.60q %w", u.name, errMissing) }

func isUndefined(v Value) bool {
	_, ok := v.(undefined)
	return ok
}

// markup is the result of the filters safe and escape. Adding a string to it escapes that string.
type markup string

type namespace struct{ Dict }

type sequenceKind uint8

const (
	list sequenceKind = iota
	tuple
	rangeObject
	keysView // this kind and the following have no indexes
	valuesView
	itemsView
	generator
)

var sequenceNames = [...]string{"list", "tuple", "range", "dict_keys", "dict_values", "dict_items", "generator"}

// sequence is any of Python's iterables other than str and dict.
type sequence struct {
	kind    sequenceKind
	items   []Value
	changes int

	// Python computes views and generators lazily. Here they are copies, so it
	// is refused to use one after its source changed, or a generator twice.
	sourceChanges *int
	changesSeen   int
	consumed      bool
}

// NewList returns a list that owns items.
func NewList(items []Value) Value { return &sequence{items: items} }

func (r *rendering) sequence(kind sequenceKind, items []Value) *sequence {
	r.alloc(len(items)+2, itemBytes)
	return &sequence{kind: kind, items: items}
}

// derive returns a view or generator of items, which come from source.
func (r *rendering) derive(kind sequenceKind, source Value, items []Value) *sequence {
	r.alloc(2, itemBytes)
	s := &sequence{kind: kind, items: items}
	switch source := source.(type) {
	case *Dict:
		s.sourceChanges = &source.changes
	case *sequence:
		s.sourceChanges = source.sourceChanges
		if source.kind == list {
			s.sourceChanges = &source.changes
		}
	}
	if s.sourceChanges != nil {
		s.changesSeen = *s.sourceChanges
	}
	return s
}

func (s *sequence) checkSource() {
	if s.sourceChanges != nil && *s.sourceChanges != s.changesSeen {
		panic(unsupported("changing a list or dict that a loop, view or generator still reads"))
	}
}

// FromJSON converts JSON as Python does: keys keep their order, and integers
// stay distinct from floats.
func FromJSON(j gjson.Result) (Value, error) { return fromJSON(j, nil, "", 0) }

// fromJSON converts a part of a column, which has the type t.
func fromJSON(j gjson.Result, t *rows.Type, column string, depth int) (Value, error) {
	switch j.Type {
	case gjson.Null:
		return nil, nil
	case gjson.String:
		return columnValue(j.Str, t, column), nil
	case gjson.True, gjson.False:
		return j.Bool(), nil
	case gjson.Number:
		if strings.Trim(j.Raw, "-0123456789") == "" && !t.Is(rows.Float) {
			return parseInteger(j.Raw), nil
		}
		return j.Num, nil
	}
	if depth > maxNesting {
		return nil, errNesting
	}
	var items []Value
	var object *Dict
	if j.IsObject() {
		object = &Dict{}
	}
	for key, member := range j.ForEach {
		item, err := fromJSON(member, t.Member(key.Str), column, depth+1)
		if err != nil {
			return nil, err
		} else if t.Is(rows.Map) {
			object.set(mapEntry(key.Str, t.Key, column, item))
		} else if object != nil {
			object.Set(key.Str, item)
		} else {
			items = append(items, item)
		}
	}
	if object != nil {
		return object, nil
	}
	return NewList(items), nil
}

// typeName returns the name of v's type in Python.
func typeName(v Value) string {
	switch v := v.(type) {
	case nil:
		return "None"
	case string, markup, *cell:
		return "str"
	case bool:
		return "bool"
	case int:
		return "int"
	case float64:
		return "float"
	case *sequence:
		return sequenceNames[v.kind]
	case *Dict:
		return "dict"
	case *opaque:
		return v.typeName
	case undefined:
		return "Undefined"
	case *namespace:
		return "namespace"
	case *loop:
		return "loop"
	case *cycler:
		return "cycler"
	case *macro:
		return "macro"
	}
	return "function"
}

// describe names a value in an error.
func describe(v Value) string {
	switch v := v.(type) {
	case nil:
		return "None"
	case undefined:
		return fmt.Sprintf("the missing value %.60q", v.name)
	case *cell:
		return fmt.Sprintf("the cell %.40q of column %.40q", v.text, v.column)
	case *method:
		return fmt.Sprintf("the function %.40q", v.name)
	case *opaque:
		if v.column == "" {
			return "an integer of more than 64 bits"
		}
		return fmt.Sprintf("the %s in column %.40q", v.label, v.column)
	}
	return "a value of type " + typeName(v)
}

// mismatch is the failure for an operand of the wrong type.
func mismatch(v Value, want string) failure {
	switch v := v.(type) {
	case undefined:
		return v.failure()
	case *opaque:
		return v.refusal()
	}
	return fail("expected %s, found %s", want, describe(v))
}

func (r *rendering) truth(v Value) bool {
	switch v := v.(type) {
	case bool:
		return v
	case nil, undefined:
		return false
	case string:
		return v != ""
	case markup:
		return v != ""
	case int:
		return v != 0
	case float64:
		return v != 0
	case *sequence:
		v.checkSource()
		return len(v.items) > 0 || v.kind == generator
	case *Dict:
		return len(v.entries) > 0
	case *cell:
		if typed := v.typed(); typed != nil {
			return r.truth(typed)
		}
		return v.text != ""
	case *opaque:
		r.scan(v.text)
		if v.typeName == temporal {
			return v.text != "0:00:00" && v.text != "b''"
		}
		mantissa, _, _ := strings.Cut(v.text, "E")
		return strings.Trim(mantissa, "-0.") != ""
	}
	return true
}

// asText returns v if it is a string.
func asText(v Value) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case markup:
		return string(v), true
	case *cell:
		return v.text, true
	}
	return "", false
}

func (r *rendering) text(v Value) string {
	s, ok := asText(v)
	if !ok {
		panic(mismatch(v, "a string"))
	}
	r.scan(s)
	return s
}

func (r *rendering) mapping(v Value) *Dict {
	d, ok := v.(*Dict)
	if !ok {
		panic(mismatch(v, "a dict"))
	}
	return d
}

// iterate returns the items of an iterable. The caller must not modify them.
func (r *rendering) iterate(v Value) (items []Value) {
	switch v := v.(type) {
	case undefined:
		return nil
	case *sequence:
		v.checkSource()
		if v.consumed {
			panic(refuse("the result of a filter such as map or select can be read only once; add | list to it"))
		}
		if v.kind == generator {
			v.consumed = true
		}
		return v.items
	case *Dict:
		r.alloc(len(v.entries), itemBytes)
		for _, e := range v.entries {
			items = append(items, e.key)
		}
		return items
	case *loop:
		panic(unsupported("iterating over the variable loop"))
	}
	s, ok := asText(v)
	if !ok {
		panic(mismatch(v, "a list, dict or string"))
	}
	r.alloc(len(s), itemBytes)
	items = make([]Value, 0, len(s))
	for len(s) > 0 {
		_, n := utf8.DecodeRuneInString(s)
		items, s = append(items, s[:n]), s[n:]
	}
	return items
}

// items is iterate for callers that read all items.
func (r *rendering) items(v Value) []Value {
	items := r.iterate(v)
	r.step(len(items))
	return items
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// exactInt converts x if it is an integer in the range of int.
func exactInt(x float64) (int, bool) {
	return int(x), x == math.Trunc(x) && x >= math.MinInt64 && x < math.MaxInt64
}
