package jinja

import (
	"cmp"
	"math"
	"slices"
	"strings"
)

// compare applies one of the operators in comparisons.
func (r *rendering) compare(op string, a, b Value) bool {
	switch op {
	case "==", "!=":
		return r.equal(a, b, 0) == (op == "==")
	case "in", "not in":
		return r.contains(b, a) == (op == "in")
	}
	order, ordered := r.order(a, b, 0)
	return ordered && (order < 0 && op[0] == '<' || order > 0 && op[0] == '>' || order == 0 && len(op) == 2)
}

func (r *rendering) equal(a, b Value, depth int) bool {
	r.step(1)
	a, b = r.resolveCells("==", a, b)
	if x, ok := asText(a); ok {
		if y, ok := asText(b); ok {
			r.step(min(len(x), len(y)) / bytesPerStep)
			return x == y
		}
	}
	if isNumber(a) && isNumber(b) || (typeName(a) == temporal || typeName(b) == temporal) && a != nil && b != nil {
		order, ordered := r.order(a, b, depth)
		return ordered && order == 0
	}
	checkNesting(depth)
	switch x := a.(type) {
	case undefined:
		return isUndefined(b)
	case *sequence:
		y, ok := b.(*sequence)
		if ok && x.kind >= keysView && y.kind >= keysView {
			panic(unsupported("comparing %s without | list", describe(a)))
		}
		return ok && x.kind == y.kind && slices.EqualFunc(x.items, y.items, func(a, b Value) bool { return r.equal(a, b, depth+1) })
	case *Dict:
		y, ok := b.(*Dict)
		return ok && len(x.entries) == len(y.entries) && (x == y || !slices.ContainsFunc(x.entries, func(e entry) bool {
			i := r.find(y, e.key)
			return i < 0 || !r.equal(e.value, y.entries[i].value, depth+1)
		}))
	case *method:
		if _, ok := b.(*method); ok {
			panic(unsupported("comparing functions"))
		}
	}
	return a == b
}

// order returns the sign of a - b. Numbers are not ordered if one is NaN.
func (r *rendering) order(a, b Value, depth int) (order int, ordered bool) {
	r.step(1)
	a, b = r.resolveCells("<", a, b)
	for _, v := range []Value{a, b} {
		if o, ok := v.(*opaque); ok && a != nil && b != nil {
			return r.compareOpaque(o, a, b), true
		}
	}
	if isNumber(a) && isNumber(b) {
		return r.orderNumbers(a, b)
	}
	if x, ok := asText(a); ok {
		if y, ok := asText(b); ok {
			r.step(min(len(x), len(y)) / bytesPerStep)
			return strings.Compare(x, y), true
		}
	}
	x, _ := a.(*sequence)
	y, _ := b.(*sequence)
	if x != nil && y != nil && x.kind >= keysView && y.kind >= keysView {
		panic(unsupported("comparing %s without | list", describe(a)))
	} else if x == nil || y == nil || x.kind != y.kind || x.kind > tuple {
		panic(fail("cannot compare %s with %s", describe(a), describe(b)))
	}
	checkNesting(depth)
	for i := range min(len(x.items), len(y.items)) {
		if !r.equal(x.items[i], y.items[i], depth+1) {
			return r.order(x.items[i], y.items[i], depth+1)
		}
	}
	return cmp.Compare(len(x.items), len(y.items)), true
}

func (r *rendering) orderNumbers(a, b Value) (order int, ordered bool) {
	m, aIsInt := r.index(a)
	n, bIsInt := r.index(b)
	if aIsInt && bIsInt {
		return cmp.Compare(m, n), true
	}
	x, y := r.float(a), r.float(b)
	if x == y && aIsInt != bIsInt && math.Abs(x) >= 1<<53 { // the conversion may have rounded
		return r.rational(a).Cmp(r.rational(b)), true
	}
	return cmp.Compare(x, y), !math.IsNaN(x) && !math.IsNaN(y)
}

func (r *rendering) contains(container, item Value) bool {
	if s, ok := asText(container); ok {
		sub := r.text(item)
		r.search(s, sub)
		return strings.Contains(s, sub)
	} else if d, ok := container.(*Dict); ok {
		return r.find(d, item) >= 0
	} else if typeName(container) == "dict_keys" {
		r.hash(item) // fails for a list or dict
	}
	return slices.ContainsFunc(r.iterate(container), func(v Value) bool { return r.equal(item, v, 0) })
}

// sameAs is Python's operator is. Whether equal numbers or strings are one object depends on the interpreter.
func (r *rendering) sameAs(a, b Value) bool {
	if c, ok := a.(*cell); ok && typeName(b) == "bool" {
		a = c.typed()
	}
	switch x := a.(type) {
	case nil, bool, *Dict, *namespace:
		return a == b
	case *sequence:
		if x.kind == list {
			return a == b
		}
	case int:
		if x >= -5 && x <= 256 { // the integers that CPython shares
			return a == b
		}
	}
	if typeName(a) == typeName(b) && r.equal(a, b, 0) {
		panic(unsupported("the test sameas on %s", describe(a)))
	}
	return false
}
