package jinja

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

func (r *rendering) length(v Value) int {
	switch v := v.(type) {
	case undefined:
		return 0
	case *Dict:
		return len(v.entries)
	case *loop:
		return v.length(r)
	case *sequence:
		v.checkSource()
		if v.kind == generator {
			panic(refuse("the result of a filter such as map or select has no length; add | list to it"))
		}
		return len(v.items)
	}
	return utf8.RuneCountInString(r.text(v))
}

// getter returns a function that follows a path such as 'a.0.b', or returns
// its argument if the path is None. A fallback other than None replaces missing values.
func (r *rendering) getter(path, fallback Value) func(Value) Value {
	var keys []Value
	if s, ok := asText(path); ok {
		r.alloc(len(s), itemBytes)
		for part := range strings.SplitSeq(s, ".") {
			if n, err := strconv.ParseUint(part, 10, 63); err == nil {
				keys = append(keys, int(n))
			} else {
				keys = append(keys, part)
			}
		}
	} else if path != nil {
		keys = []Value{path}
	}
	var missing Value = undefined{r.str(path)}
	return func(v Value) Value {
		r.step(len(keys))
		for _, key := range keys {
			if v = r.item(v, key, missing); fallback != nil && isUndefined(v) {
				v = fallback
			}
		}
		return v
	}
}

// keyGetter is getter for sorting, which ignores case unless caseSensitive is true.
func (r *rendering) keyGetter(path, caseSensitive Value) func(Value) Value {
	get, exact := r.getter(path, nil), r.truth(caseSensitive)
	return func(v Value) Value {
		v = get(v)
		if _, isNumeric := r.number(v); !exact && !isNumeric && typeName(v) == "str" && r.str(v) != "" {
			return r.recase(r.str(v), toLower)
		}
		return v
	}
}

func (r *rendering) sortOrder(a, b Value) int {
	order, ordered := r.order(a, b, 0)
	if !ordered {
		panic(unsupported("sorting NaN"))
	}
	return order
}

// sorted is Python's sorted, which is stable also in reverse.
func (r *rendering) sorted(items []Value, key func(Value) Value, reverse Value) Value {
	r.alloc(len(items), 2*itemBytes)
	type keyed struct {
		key Value
		at  int
	}
	keys := make([]keyed, len(items))
	for i, item := range items {
		keys[i] = keyed{key(item), i}
	}
	direction := 1 - 2*boolToInt(r.truth(reverse))
	slices.SortFunc(keys, func(a, b keyed) int { return cmp.Or(direction*r.sortOrder(a.key, b.key), a.at-b.at) })
	out := make([]Value, len(items))
	for i, k := range keys {
		out[i] = items[k.at]
	}
	return r.sequence(list, out)
}

func sortFilter(c *call) Value {
	var getters []func(Value) Value
	if paths, ok := asText(c.args[2]); ok {
		for path := range strings.SplitSeq(paths, ",") {
			c.alloc(4, itemBytes)
			getters = append(getters, c.keyGetter(path, c.args[1]))
		}
	} else {
		getters = append(getters, c.keyGetter(c.args[2], c.args[1]))
	}
	return c.sorted(c.items(c.self), func(item Value) Value {
		key := make([]Value, len(getters))
		for i, get := range getters {
			key[i] = get(item)
		}
		return c.sequence(list, key)
	}, c.args[0])
}

func dictSortFilter(c *call) Value {
	by := slices.Index([]string{"key", "value"}, c.str(c.args[1]))
	if by < 0 {
		panic(refuse("the filter dictsort sorts by 'key' or by 'value'"))
	}
	return c.sorted(c.view(c.self, itemsView).items, c.keyGetter(by, c.args[0]), c.args[2])
}

// view is dict.keys, values or items.
func (r *rendering) view(v Value, kind sequenceKind) *sequence {
	d := r.mapping(v)
	r.alloc(len(d.entries), itemBytes)
	items := make([]Value, len(d.entries))
	for i, e := range d.entries {
		switch kind {
		case keysView:
			items[i] = e.key
		case valuesView:
			items[i] = e.value
		default:
			items[i] = r.sequence(tuple, []Value{e.key, e.value})
		}
	}
	return r.derive(kind, d, items)
}

func itemsFilter(c *call) Value {
	if isUndefined(c.self) {
		return c.generate(nil)
	}
	return c.view(c.self, generator)
}

// generate returns a generator of items that were computed from the filter's operand.
func (c *call) generate(items []Value) Value {
	c.alloc(len(items), itemBytes)
	return c.derive(generator, c.self, items)
}

func uniqueFilter(c *call) Value {
	key, seen := c.keyGetter(c.args[1], c.args[0]), c.dict()
	var items []Value
	for _, item := range c.items(c.self) {
		n := len(seen.entries)
		c.setItem(seen, key(item), nil)
		if len(seen.entries) > n {
			items = append(items, item)
		}
	}
	return c.generate(items)
}

// extreme is the filter min for "<" and max for ">".
func extreme(op string) func(*call) Value {
	return func(c *call) Value {
		key := c.keyGetter(c.args[1], c.args[0])
		var best, bestKey Value = undefined{"the min or max of an empty list"}, nil
		for i, item := range c.items(c.self) {
			if k := key(item); i == 0 || c.compare(op, k, bestKey) {
				best, bestKey = item, k
			}
		}
		return best
	}
}

func sumFilter(c *call) Value {
	get, total := c.getter(c.args[0], nil), c.args[1]
	if n, ok := c.number(total); ok && typeName(total) == "str" {
		total = n
	} else if typeName(total) == "str" {
		panic(refuse("the filter sum cannot add strings; use join"))
	}
	for _, item := range c.items(c.self) {
		total = c.arithmetic("+", total, get(item))
	}
	return total
}

func joinFilter(c *call) Value {
	get, items := c.getter(c.args[1], nil), c.items(c.self)
	c.alloc(len(items), itemBytes/2)
	parts := make([]string, len(items))
	for i, item := range items {
		parts[i] = c.str(get(item))
	}
	return c.join(parts, c.str(c.args[0]))
}

func firstFilter(c *call) Value {
	if s, ok := asText(c.self); ok && s != "" {
		return c.item(s, 0, nil)
	} else if items := c.iterate(c.self); len(items) > 0 {
		return items[0]
	}
	return undefined{"the first item of an empty list"}
}

func lastFilter(c *call) Value {
	if typeName(c.self) == "generator" {
		panic(refuse("the result of a filter such as map or select has no last item; add | list to it"))
	} else if s, ok := asText(c.self); ok && s != "" {
		return c.item(c.self, -1, nil)
	} else if items := c.iterate(c.self); len(items) > 0 {
		return items[len(items)-1]
	}
	return undefined{"the last item of an empty list"}
}

func reverseFilter(c *call) Value {
	if typeName(c.self) == "str" {
		return c.slice(c.self, nil, nil, -1)
	}
	items := slices.Clone(c.items(c.self))
	slices.Reverse(items)
	if typeName(c.self) == "generator" {
		return c.sequence(list, items)
	}
	return c.generate(items)
}

func batchFilter(c *call) Value {
	size := c.integer(c.args[0])
	if size < 1 {
		panic(unsupported("the filter batch with a size below 1"))
	}
	var batches []Value
	for chunk := range slices.Chunk(c.items(c.self), size) {
		batch := c.sequence(list, slices.Clone(chunk))
		if c.args[1] != nil {
			c.alloc(size-len(chunk), itemBytes)
			batch.items = append(batch.items, slices.Repeat(c.args[1:], size-len(chunk))...)
		}
		batches = append(batches, batch)
	}
	return c.generate(batches)
}

// applied returns the filter or test that the first of args names, with the other arguments.
func (c *call) applied(kind string, args []Value) func(Value) Value {
	if len(args) == 0 {
		panic(refuse("the filter map needs the name of a filter, or an attribute"))
	}
	b := builtins[kind][c.text(args[0])]
	if b == nil {
		panic(unsupported("the %s %.40q", kind, c.text(args[0])))
	}
	return func(v Value) Value {
		c.descend()
		v = b.call(c.rendering, v, arguments{args[1:], c.extra.named, c.extra.names})
		c.depth--
		return v
	}
}

func mapFilter(c *call) Value {
	if !c.truthOfIterable() {
		return c.generate(nil)
	}
	var f func(Value) Value
	if len(c.extra.positional) == 0 && slices.Contains(c.extra.names, "attribute") {
		keywords := c.keywords()
		if len(keywords.entries) > 1+boolToInt(slices.Contains(c.extra.names, "default")) {
			panic(refuse("with an attribute, the filter map takes only a default"))
		}
		f = c.getter(c.member(keywords, "attribute", nil), c.member(keywords, "default", nil))
	} else {
		f = c.applied(filter, c.extra.positional)
	}
	items := slices.Clone(c.items(c.self))
	for i, item := range items {
		items[i] = f(item)
	}
	return c.generate(items)
}

// truthOfIterable is the truth of the operand, of which a cell is text here.
func (c *call) truthOfIterable() bool {
	s, _ := asText(c.self)
	return s != "" || c.truth(c.self)
}

// selector is the filter select or reject, or with one parameter selectattr or rejectattr.
func selector(keep bool) func(*call) Value {
	return func(c *call) Value {
		if !c.truthOfIterable() {
			return c.generate(nil)
		}
		get, passes := c.getter(nil, nil), c.getter(nil, nil)
		if len(c.args) > 0 {
			get = c.getter(c.args[0], nil)
		}
		if len(c.extra.positional) > 0 {
			passes = c.applied(test, c.extra.positional)
		}
		var items []Value
		for _, item := range c.items(c.self) {
			if c.truth(passes(get(item))) == keep {
				items = append(items, item)
			}
		}
		return c.generate(items)
	}
}

func defaultFilter(c *call) Value {
	if isUndefined(c.self) || c.truth(c.args[1]) && !c.truth(c.self) {
		return c.args[0]
	}
	return c.self
}

func formatFilter(c *call) Value {
	format := like(c.self, c.str(c.self))
	if len(c.extra.names) == 0 {
		return c.percentFormat(format, c.sequence(tuple, c.extra.positional))
	} else if len(c.extra.positional) > 0 {
		panic(refuse("the filter format takes positional or keyword arguments, not both"))
	}
	return c.percentFormat(format, c.keywords())
}
