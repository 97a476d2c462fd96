package rows

import (
	"slices"

	"github.com/tidwall/gjson"
)

// Kind says what a JSON value in a row stands for. A null is a null in any kind.
type Kind uint8

// The kinds.
const (
	Plain   Kind = iota // the value that Python's json.loads gives
	Cell                // a string from CSV or TSV, which has no types
	Float               // a number, or one of the strings "nan", "inf" and "-inf"
	Decimal             // a string holding Python's str of a Decimal, such as "19.90"
	Printed             // a string holding Python's str of a date, time, timestamp, duration, UUID or bytes
	List                // an array of Elem
	Struct              // an object that has all of Fields, with null for those that a row lacks
	Map                 // an object of Elem; a key is the text of a value of type Key
)

// Type describes a column or a part of one. The nil Type is Plain.
type Type struct {
	Kind   Kind
	Name   string // for messages, such as "timestamp"
	Fields []Field
	Key    *Type
	Elem   *Type
}

// Field is a member of a Struct.
type Field struct {
	Name string
	Type *Type
}

var cellType = &Type{Kind: Cell, Name: "CSV cell"}

// Is reports whether t has the kind k.
func (t *Type) Is(k Kind) bool { return t == nil && k == Plain || t != nil && t.Kind == k }

// Member returns the type of an object's member or, for any name, of an array's elements.
func (t *Type) Member(name string) *Type {
	switch {
	case t == nil:
		return nil
	case t.Kind == Cell:
		return t
	}
	if i := slices.IndexFunc(t.Fields, func(f Field) bool { return f.Name == name }); i >= 0 {
		return t.Fields[i].Type
	}
	return t.Elem
}

func (t *Type) brackets() string {
	if t.Kind == List {
		return "[]"
	}
	return "{}"
}

// Type returns a column's type.
func (r Row) Type(column string) *Type { return r.schema.Member(column) }

// WithoutPadding returns the row without the null fields of its structs. Parquet
// and Arrow give every struct the fields of all rows, so such a null usually
// stands for an absent key. Null columns and nulls written in JSON stay.
func (r Row) WithoutPadding() Row {
	if r.padded {
		r.object, r.padded = string(appendUnpadded(nil, gjson.Parse(r.object), r.schema, true)), false
	}
	return r
}

func appendUnpadded(b []byte, v gjson.Result, t *Type, keepNulls bool) []byte {
	if v.Type != gjson.JSON || t.Is(Plain) {
		return append(b, v.Raw...)
	}
	b = append(b, v.Raw[0])
	start := len(b)
	for key, member := range v.ForEach {
		if member.Type == gjson.Null && t.Kind == Struct && !keepNulls {
			continue
		}
		if len(b) > start {
			b = append(b, ',')
		}
		if t.Kind != List {
			b = append(append(b, key.Raw...), ':')
		}
		b = appendUnpadded(b, member, t.Member(key.Str), false)
	}
	return append(b, v.Raw[len(v.Raw)-1])
}
