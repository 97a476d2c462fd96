package jinja

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

func rangeFunction(c *call) Value {
	args := c.extra.positional
	if len(args) == 0 || len(args) > 3 {
		panic(refuse("the function range takes one to three arguments"))
	}
	start := 0
	stop := c.integer(args[0])
	step := 1
	if len(args) > 1 {
		start, stop = stop, c.integer(args[1])
	}
	if len(args) > 2 {
		if step = c.integer(args[2]); step == 0 {
			panic(fail("a range's step cannot be zero"))
		}
	}
	var items []Value
	for i := start; step > 0 && i < stop || step < 0 && i > stop; i = c.integerArithmetic("+", i, step).(int) {
		if items = append(items, i); len(items) > maxRange {
			panic(refuse("a range exceeds the limit of %d items; simplify the template", maxRange))
		}
	}
	return c.sequence(rangeObject, items)
}

// update adds the arguments of dict, namespace or dict.update to d.
func (c *call) update(d *Dict) {
	if len(c.extra.positional) > 1 {
		panic(refuse("a dict is made from at most one positional argument"))
	}
	for _, source := range c.extra.positional {
		if isUndefined(source) {
			panic(mismatch(source, "a dict"))
		} else if typeName(source) == "dict" {
			source = c.view(source, itemsView)
		}
		for _, item := range c.items(source) {
			pair := c.items(item)
			if len(pair) != 2 {
				panic(fail("a dict is made from pairs, not from %d items", len(pair)))
			}
			c.setItem(d, pair[0], pair[1])
		}
	}
	for i, name := range c.extra.names {
		c.setItem(d, name, c.extra.named[i])
	}
}

func dictFunction(c *call) Value {
	d := c.dict()
	c.update(d)
	return d
}

func namespaceFunction(c *call) Value { return &namespace{*dictFunction(c).(*Dict)} }

// joiner returns "" when it is first called, and then its separator.
type joiner struct {
	separator Value
	called    bool
}

func (j *joiner) next() Value {
	if !j.called {
		j.called = true
		return ""
	}
	return j.separator
}

type cycler struct {
	items []Value
	at    int
}

func (c *call) cycleItems() []Value {
	if len(c.extra.positional) == 0 {
		panic(refuse("a cycle needs at least one item"))
	}
	c.alloc(len(c.extra.positional), itemBytes)
	return c.extra.positional
}

func nextMethod(c *call) Value {
	y := c.self.(*cycler)
	item := y.items[y.at]
	y.at = (y.at + 1) % len(y.items)
	return item
}

// fixedDate is midnight on 26 July 2024, the default in Llama 3's templates.
// Today's date would change the tokens from day to day and between nodes.
var fixedDate = map[string]string{
	"%Y": "2024", "%y": "24", "%m": "07", "%-m": "7", "%d": "26", "%-d": "26", "%e": "26", "%j": "208", "%b": "Jul", "%B": "July",
	"%a": "Fri", "%A": "Friday", "%H": "00", "%I": "12", "%p": "AM", "%M": "00", "%S": "00", "%F": "2024-07-26", "%T": "00:00:00",
	"%z": "", "%Z": "", "%%": "%",
}

var directivePattern = lazyregexp.New(`(?s)%-?.`)

func strftimeNow(c *call) Value {
	format := c.text(c.args[0])
	c.step(4 * len(format))
	c.alloc(len(format), 5)
	return directivePattern.ReplaceAllStringFunc(format, func(directive string) string {
		text, ok := fixedDate[directive]
		if !ok {
			panic(unsupported("%q in strftime_now", directive))
		}
		return text
	})
}

var dateCall = lazyregexp.New(`\bstrftime_now\(\s*("[^"]*"|'[^']*')\s*\)`)

// WithFixedDate replaces a template's calls of strftime_now by their results, so that other programs print that date too.
func WithFixedDate(source string) string {
	return dateCall.ReplaceAllStringFunc(source, func(call string) string {
		return directivePattern.ReplaceAllStringFunc(strings.TrimPrefix(call, "strftime_now"), func(directive string) string {
			return fixedDate[directive]
		})
	})
}

func getMethod(c *call) Value {
	d := c.mapping(c.self)
	if i := c.find(d, c.args[0]); i >= 0 {
		return d.entries[i].value
	}
	return c.args[1]
}

func dictPopMethod(c *call) Value {
	d := c.mapping(c.self)
	i := c.find(d, c.args[0])
	if i < 0 && len(c.extra.positional) == 1 {
		return c.extra.positional[0]
	} else if i < 0 || len(c.extra.positional) > 1 {
		panic(fail("the method pop did not find the key %.40s", c.repr(c.args[0])))
	}
	entries := d.entries
	*d = Dict{changes: d.changes}
	for _, e := range slices.Concat(entries[:i], entries[i+1:]) {
		c.alloc(1, entryBytes)
		c.scan(c.str(e.key))
		d.set(e)
	}
	d.changes++
	return entries[i].value
}

// splice replaces count items of the receiver, a list, from index i.
func (c *call) splice(i, count int, items ...Value) Value {
	s := c.self.(*sequence)
	c.alloc(len(items), itemBytes)
	c.step((len(s.items) - i) / 4)
	s.items = slices.Replace(s.items, i, i+count, items...)
	s.changes++
	return nil
}

func insertMethod(c *call) Value {
	i, n := c.integer(c.args[0]), c.length(c.self)
	if i < 0 {
		i += n
	}
	return c.splice(min(max(i, 0), n), 0, c.args[1])
}

func listPopMethod(c *call) Value {
	i := c.integer(c.args[0])
	item, ok := c.element(c.self, i)
	if !ok {
		panic(fail("the method pop found no item %d", i))
	}
	n := c.length(c.self)
	c.splice((i+n)%n, 1)
	return item
}

func listIndexMethod(c *call) Value {
	i := slices.IndexFunc(c.iterate(c.self), func(item Value) bool { return c.equal(item, c.args[0], 0) })
	if i < 0 {
		panic(fail("the method index did not find %.40s", c.repr(c.args[0])))
	}
	return i
}

func listCountMethod(c *call) Value {
	n := 0
	for _, item := range c.iterate(c.self) {
		n += boolToInt(c.equal(item, c.args[0], 0))
	}
	return n
}
