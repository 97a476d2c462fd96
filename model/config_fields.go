package model

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// fields is a JSON object whose fields are taken one by one: what is left at the end was not known.
// Mistakes gather in errs. A null is as good as absent.
type fields struct {
	name  string // of the file
	where string // the path of the object within it, with a dot at the end
	raw   map[string]json.RawMessage
	errs  []error

	// unused holds the paths, as keys from the file's top level, of fields that have no effect.
	unused [][]string

	// doubted are the paths of fields of which a mistake is known, or that follow from such a one.
	doubted map[string]bool
}

// readFields reads text, which must be one JSON object. A field that appears twice is a mistake.
func readFields(text []byte, name, where string) (*fields, error) {
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(text, new(json.RawMessage))); ok {
		line := 1 + bytes.Count(text[:syntax.Offset], []byte("\n"))
		return nil, fmt.Errorf("%s:%d: not valid JSON: %w", name, line, syntax)
	}
	// The text is valid, so no read fails.
	d := jsontext.NewDecoder(bytes.NewReader(text), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	if open, _ := d.ReadToken(); open.Kind() != jsontext.KindBeginObject {
		return nil, fmt.Errorf("%s:1: not valid JSON: expected an object", name)
	}
	f := &fields{name: name, where: where, raw: map[string]json.RawMessage{}, doubted: map[string]bool{}}
	for d.PeekKind() == jsontext.KindString {
		token, _ := d.ReadToken()
		key := token.String()
		value, _ := d.ReadValue()
		if first, twice := f.raw[key]; twice {
			f.wrong(key, "appears twice: %s and %s", short(first), short(value))
		}
		f.raw[key] = value.Clone()
	}
	return f, nil
}

// wrong notes a mistake in a field.
func (f *fields) wrong(key, format string, args ...any) {
	f.errs = append(f.errs, fmt.Errorf("%s: %s%s: %s", f.name, f.where, key, fmt.Sprintf(format, args...)))
	f.doubted[f.where+key] = true
}

// derived says that a field's value may come from another's, and with it its mistakes.
func (f *fields) derived(key, from string) {
	if f.doubted[f.where+from] {
		f.doubted[f.where+key] = true
	}
}

// adopt takes over the mistakes and unused fields of an inner object.
func (f *fields) adopt(inner *fields) {
	f.errs = append(f.errs, inner.errs...)
	f.unused = append(f.unused, inner.unused...)
	maps.Copy(f.doubted, inner.doubted)
}

// has tells whether the field is there and not null.
func (f *fields) has(key string) bool {
	value, ok := f.raw[key]
	return ok && string(value) != "null"
}

// take decodes a field into to. It returns false where the field is absent, null or of another type.
func (f *fields) take(key, kind string, to any) bool {
	there := f.has(key)
	value := f.raw[key]
	delete(f.raw, key)
	if !there {
		return false
	}
	if err := json.Unmarshal(value, to); err != nil {
		f.wrong(key, "%s is not %s", short(value), kind)
		return false
	}
	return true
}

func (f *fields) integer(key string, absent int) int {
	var n int
	if f.take(key, "an integer", &n) {
		return n
	}
	return absent
}

func (f *fields) number(key string, absent float64) float64 {
	var x float64
	if f.take(key, "a number", &x) {
		return x
	}
	return absent
}

func (f *fields) boolean(key string, absent bool) bool {
	var b bool
	if f.take(key, "true or false", &b) {
		return b
	}
	return absent
}

func (f *fields) text(key, absent string) string {
	var s string
	if f.take(key, "a string", &s) {
		return s
	}
	return absent
}

func (f *fields) texts(key string) []string {
	var list []string
	if f.take(key, "a list of strings", &list) && list != nil {
		return list
	}
	return nil
}

// required is an integer that must be there; transformers' own defaults are one model's sizes.
func (f *fields) required(key string) int {
	if !f.has(key) {
		f.wrong(key, "is missing")
	}
	return f.integer(key, 0)
}

func (f *fields) requiredNumber(key string) float64 {
	if !f.has(key) {
		f.wrong(key, "is missing")
	}
	return f.number(key, 0)
}

// object takes a field that is an object itself; nil where it is absent.
func (f *fields) object(key string) *fields {
	var value json.RawMessage
	if !f.take(key, "an object", &value) {
		return nil
	}
	inner, err := readFields(value, f.name, f.where+key+".")
	if err != nil {
		f.wrong(key, "%s is not an object", short(value))
		return nil
	}
	return inner
}

// only refuses a field that has any other value than the one supported, in JSON.
func (f *fields) only(key, supported, why string) {
	defer f.ignore(key)
	if !f.has(key) {
		return
	}
	value := string(f.raw[key])
	if value == supported {
		return
	}
	x, err := strconv.ParseFloat(value, 64)
	y, err2 := strconv.ParseFloat(supported, 64)
	if err == nil && err2 == nil && x == y {
		return // 0.0 for 0
	}
	if supported == "null" {
		f.wrong(key, "%s is not supported: %s", short([]byte(value)), why)
		return
	}
	f.wrong(key, "%s is not supported, only %s: %s", short([]byte(value)), supported, why)
}

// onlyIf is only for a field that transformers reads. If it does not, a value other than the
// supported one is left for collectUnused.
func (f *fields) onlyIf(read bool, key, supported, why string) {
	if read {
		f.only(key, supported, why)
	} else {
		f.ignoreValue(key, supported)
	}
}

// ignoreValue takes a field if it has the given value, in compact JSON.
func (f *fields) ignoreValue(key, value string) {
	if short(f.raw[key]) == value {
		f.ignore(key)
	}
}

// ignore takes fields that change nothing.
func (f *fields) ignore(keys ...string) {
	for _, key := range keys {
		delete(f.raw, key)
	}
}

// forget takes all that is left.
func (f *fields) forget() { clear(f.raw) }

// left lists the fields that nobody took, sorted.
func (f *fields) left() []string { return slices.Sorted(maps.Keys(f.raw)) }

// collectUnused records the fields that are left and are not null.
func (f *fields) collectUnused() {
	for _, key := range f.left() {
		if f.has(key) {
			path := strings.Split(f.where, ".")
			path[len(path)-1] = key
			f.unused = append(f.unused, path)
		}
	}
}

// short is a value as an error shows it.
func short(value []byte) string {
	var line bytes.Buffer
	if err := json.Compact(&line, value); err != nil {
		return "a value"
	}
	const most = 60
	if line.Len() > most {
		cut := most
		for cut > 0 && line.Bytes()[cut]&0xC0 == 0x80 {
			cut-- // not within a character
		}
		return string(line.Bytes()[:cut]) + "..."
	}
	return line.String()
}
