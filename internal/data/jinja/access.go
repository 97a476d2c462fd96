package jinja

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// pythonAttributes lists the public attributes of Python's types. They hide a
// dict's items of the same name, and exist whether or not we can call them.
var pythonAttributes = map[string]map[string]bool{
	"str": setOf(`capitalize casefold center count encode endswith expandtabs find format format_map index isalnum isalpha isascii
		isdecimal isdigit isidentifier islower isnumeric isprintable isspace istitle isupper join ljust lower lstrip maketrans partition
		removeprefix removesuffix replace rfind rindex rjust rpartition rsplit rstrip split splitlines startswith strip swapcase title
		translate upper zfill`),
	"dict":   setOf("clear copy fromkeys get items keys pop popitem setdefault update values"),
	"list":   setOf("append clear copy count extend index insert pop remove reverse sort"),
	"tuple":  setOf("count index"),
	"loop":   setOf("changed cycle"),
	"cycler": setOf("next reset"),
}

var (
	// mutators are the methods that transformers' sandbox hides from chat templates.
	mutators = setOf("append clear extend insert pop popitem remove reverse setdefault sort update")
	// otherAttributes are those of numbers, ranges, views, macros and cyclers, all of which are refused.
	otherAttributes = setOf(`real imag numerator denominator conjugate bit_length bit_count to_bytes from_bytes as_integer_ratio is_integer
		hex fromhex start stop step count index mapping isdisjoint close send throw name arguments catch_kwargs catch_varargs caller items pos`)
)

func setOf(words string) map[string]bool {
	set := map[string]bool{}
	for word := range strings.FieldsSeq(words) {
		set[word] = true
	}
	return set
}

// attributeOf compiles object.name. Most name an item of a message, and need no lookup of Python's attributes.
func attributeOf(object *expr, name string, missing Value) *expr {
	var key Value = name
	hidesItem := pythonAttributes["dict"][name]
	return &expr{func(e *env) Value {
		v := object.value(e)
		if _, isDict := v.(*Dict); isDict && !hidesItem {
			return e.member(v, key, missing)
		}
		return e.attribute(v, key, missing)
	}}
}

// attribute is object.name: an attribute, or else an item, or else missing. name is a string.
func (r *rendering) attribute(object, name, missing Value) Value {
	if v, ok := r.pythonAttribute(object, name.(string)); ok {
		return v
	}
	return r.member(object, name, missing)
}

// item is object[key]: an item, or else an attribute, or else missing.
func (r *rendering) item(object, key, missing Value) Value {
	if d, ok := object.(*Dict); ok && typeName(key) != "list" && typeName(key) != "dict" {
		if i := r.find(d, key); i >= 0 {
			return d.entries[i].value
		}
	} else if i, ok := r.index(key); ok {
		if v, ok := r.element(object, i); ok {
			return v
		}
	}
	if u, ok := object.(undefined); ok {
		panic(u.failure())
	} else if c, ok := key.(*cell); ok && typeName(object) == "list" && typeName(c.typed()) != "int" {
		panic(mismatch(c, "an integer"))
	} else if name, ok := asText(key); ok {
		return r.attribute(object, name, missing)
	}
	return missing
}

// member returns the item of a dict or the attribute of a namespace.
func (r *rendering) member(object, name, missing Value) Value {
	d, ok := object.(*Dict)
	if ns, isNamespace := object.(*namespace); isNamespace && !strings.HasPrefix(name.(string), "_") {
		d, ok = &ns.Dict, true
	}
	if ok {
		if i := r.find(d, name); i >= 0 {
			return d.entries[i].value
		}
	}
	return missing
}

func (r *rendering) pythonAttribute(object Value, name string) (Value, bool) {
	r.scan(name)
	kind := typeName(object)
	switch o := object.(type) {
	case undefined:
		panic(o.failure())
	case *opaque:
		panic(o.refusal())
	case *loop:
		if get := loopAttributes[name]; get != nil {
			return get(r, o), true
		}
	case *cycler:
		if name == "current" {
			return o.items[o.at], true
		}
	case nil, *namespace:
		return nil, false
	}
	names := pythonAttributes[kind]
	switch {
	case names == nil && otherAttributes[name] && (name != "name" && name != "arguments" && name != "items" || kind == "macro"):
		panic(unsupported("the attribute %q of %s", name, describe(object)))
	case !names[name]:
		return nil, false
	case mutators[name] && !r.mutable:
		return undefined{name + ", which modifies its " + kind + ","}, true
	case kind == "tuple":
		kind = "list"
	}
	r.alloc(1, itemBytes)
	return &method{builtins[kind+" method"][name], name, object}, true
}

// element returns item number i of a list, tuple, range or string.
func (r *rendering) element(object Value, i int) (Value, bool) {
	if s, ok := object.(*sequence); ok && s.kind < keysView {
		if i < 0 {
			i += len(s.items)
		}
		if i >= 0 && i < len(s.items) {
			return s.items[i], true
		}
	} else if s, ok := asText(object); ok {
		if at, inRange := r.offset(s, i); inRange && at < len(s) {
			_, n := utf8.DecodeRuneInString(s[at:])
			return like(object, s[at:at+n]), true
		}
	}
	return nil, false
}

// offset returns the byte offset of character number i, which counts from the
// end if it is negative. If i is out of range, the offset is the nearest end.
func (r *rendering) offset(s string, i int) (at int, inRange bool) {
	r.step(min(max(i, -max(i, -len(s))), len(s)) / 4)
	if i < 0 {
		for at = len(s); i < 0 && at > 0; i++ {
			_, n := utf8.DecodeLastRuneInString(s[:at])
			at -= n
		}
	}
	for ; i > 0 && at < len(s); i-- {
		_, n := utf8.DecodeRuneInString(s[at:])
		at += n
	}
	return at, i == 0
}

// like returns s as markup if model is markup.
func like(model Value, s string) Value {
	if _, ok := model.(markup); ok {
		return markup(s)
	}
	return s
}

// substring is s[start:stop]. It also returns the byte offset of the start, and
// false if the start is beyond the stop or the end of s.
func (r *rendering) substring(s string, start, stop Value) (string, int, bool) {
	first := r.integerOr(start, 0)
	from, inRange := r.offset(s, first)
	to := len(s)
	if stop != nil {
		to, _ = r.offset(s, r.integer(stop))
	}
	return s[from:max(from, to)], from, from <= to && (inRange || first < 0)
}

func (r *rendering) slice(object, start, stop, step Value) Value {
	if s, ok := object.(*sequence); ok && s.kind < keysView {
		return r.sequence(s.kind, r.sliceOf(s.items, start, stop, step))
	}
	s, ok := asText(object)
	if !ok {
		panic(mismatch(object, "a list or string before [:]"))
	}
	if r.integerOr(step, 1) == 1 {
		part, _, _ := r.substring(s, start, stop)
		return like(object, part)
	}
	r.alloc(len(s), 10)
	return like(object, string(r.sliceOf([]rune(s), start, stop, step)))
}

func (r *rendering) sliceOf[T any](items []T, start, stop, stride Value) []T {
	n := len(items)
	step := min(max(r.integerOr(stride, 1), -n-1), n+1)
	if step == 0 {
		panic(fail("a slice's step cannot be zero"))
	}
	low, high := 0, n
	if step < 0 {
		low, high = -1, n-1
	}
	bound := func(v Value, isLow bool) int {
		switch {
		case v == nil && isLow:
			return low
		case v == nil:
			return high
		case r.integer(v) < 0:
			return max(r.integer(v)+n, low)
		}
		return min(r.integer(v), high)
	}
	from, to := bound(start, step > 0), bound(stop, step < 0)
	if step == 1 {
		return slices.Clone(items[from:max(from, to)])
	}
	out := make([]T, 0, max((to-from)/step+1, 0))
	for i := from; step > 0 && i < to || step < 0 && i > to; i += step {
		out = append(out, items[i])
	}
	return out
}
