// Package finitejson encodes values whose numbers may be NaN or infinite, which JSON lacks, so that no metric
// keeps a checkpoint or a record from being written.
package finitejson

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"reflect"
)

// placeholder stands for a number that is not finite, until its digits are replaced by null.
const (
	placeholder     = -1.2345678901234568e-300
	placeholderText = "-1.2345678901234568e-300"
)

// Marshal is json.Marshal, except that a number which is not finite is left out of a map, is a nil pointer,
// and is otherwise null, or 0 if it is a float32. v is not changed, and must have no cycle.
func Marshal(v any) ([]byte, error) {
	encoded, err := json.Marshal(v)
	if !errors.As(err, new(*json.UnsupportedValueError)) {
		return encoded, err
	}
	encoded, err = json.Marshal(cleanCopy(reflect.ValueOf(v)).Interface())
	return bytes.ReplaceAll(encoded, []byte(placeholderText), []byte("null")), err
}

func isNotFinite(v reflect.Value) bool {
	return v.CanFloat() && (math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0))
}

func cleanCopy(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	clean(own)
	return own
}

// clean replaces the numbers in v, and first copies whatever v shares with the original.
func clean(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Struct: // an unexported one may be embedded, and have exported fields
		for _, field := range v.Fields() {
			clean(field)
		}
	case !v.CanSet() || v.IsZero():
	case isNotFinite(v):
		v.SetFloat(placeholder)
	case kind == reflect.Pointer && isNotFinite(v.Elem()):
		v.SetZero()
	case kind == reflect.Pointer:
		v.Set(cleanCopy(v.Elem()).Addr())
	case kind == reflect.Interface:
		v.Set(cleanCopy(v.Elem()))
	case kind == reflect.Map:
		own := reflect.MakeMap(v.Type())
		for key, value := range v.Seq2() {
			if !isNotFinite(value) {
				own.SetMapIndex(key, cleanCopy(value))
			}
		}
		v.Set(own)
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		fallthrough
	case kind == reflect.Array:
		for i := range v.Len() {
			clean(v.Index(i))
		}
	}
}
