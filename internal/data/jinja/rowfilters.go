package jinja

import "github.com/tidwall/gjson"

// Filter is a filter that Jinja2 lacks. It receives its operand and then its arguments, as JSON. An
// error makes the row bad.
type Filter func(args []gjson.Result) (gjson.Result, error)

// CompileRowWith is CompileRow with further filters, by their signatures in Python's notation.
func CompileRowWith(source string, filters map[string]Filter) (*Template, error) {
	byName := map[string]*builtin{}
	for signature, f := range filters {
		b := &builtin{kind: filter, signature: signature, run: f.run}
		b.parseSignature()
		byName[b.name] = b
	}
	return compile(source, true, byName)
}

// UsesFilter reports whether the template applies that filter of CompileRowWith. t may be nil.
func (t *Template) UsesFilter(name string) bool { return t != nil && t.usedFilters[name] }

func (f Filter) run(c *call) Value {
	var args []gjson.Result
	for _, v := range append([]Value{c.self}, c.args...) {
		p := printer{rendering: c.rendering, json: true, lenient: true, comma: ", ", colon: ": "}
		p.value(v, 0)
		args = append(args, gjson.ParseBytes(p.buf))
	}
	result, err := f(args)
	var v Value
	if err == nil {
		c.alloc(1, len(result.Raw))
		v, err = FromJSON(result)
	}
	if err != nil {
		panic(fail("%w", err))
	}
	return v
}
