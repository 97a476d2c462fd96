package jinja

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// argumentList is the compiled argument list of a call.
type argumentList struct {
	positional, named []*expr
	names             []string
	star, starStar    *expr // *args and **kwargs; may be nil
}

type arguments struct {
	positional, named []Value
	names             []string
}

func (p *parser) argumentList() *argumentList {
	a := &argumentList{}
	p.expect("(")
	p.commaList(")", func() {
		switch {
		case a.star == nil && p.accept("*"):
			a.star = p.expression()
		case a.starStar == nil && p.accept("**"):
			a.starStar = p.expression()
		case p.ahead(1) == "=":
			a.names = append(a.names, p.name())
			p.take()
			a.named = append(a.named, p.expression())
		case a.names != nil || a.star != nil || a.starStar != nil:
			panic(p.unexpected("a keyword argument"))
		default:
			a.positional = append(a.positional, p.expression())
		}
	})
	return a
}

func (l *argumentList) evaluate(e *env) arguments {
	a := arguments{values(e, l.positional), values(e, l.named), l.names}
	if l.star != nil {
		items := e.items(l.star.value(e))
		e.alloc(len(items), itemBytes)
		a.positional = append(a.positional, items...)
	}
	if l.starStar != nil {
		a.names = slices.Clip(a.names)
		for _, entry := range e.mapping(l.starStar.value(e)).entries {
			e.alloc(1, itemBytes)
			a.names, a.named = append(a.names, e.text(entry.key)), append(a.named, entry.value)
		}
	}
	return a
}

// check returns the error that b would give for every call with these arguments.
func (l *argumentList) check(b *builtin) error {
	if l.star != nil || l.starStar != nil {
		return nil
	}
	return b.check(len(l.positional), l.names)
}

// builtinCall parses the name and the arguments of a filter or test that is applied to x.
func (p *parser) builtinCall(kind string, x *expr) *expr {
	name := p.name()
	args, start := &argumentList{}, p.next
	t := p.peek()
	if p.is("(") {
		args = p.argumentList()
	} else if kind == test && (t.kind == nameToken || t.kind == literalToken || p.is("[", "{")) && !p.is("else", "or", "and") {
		args.positional = []*expr{p.postfix(p.primary(), start)}
	}
	b := builtins[kind][name]
	if own := p.extraFilters[name]; own != nil && kind == filter {
		b, p.usedFilters[name] = own, true
	}
	if b == nil {
		return p.reject(unsupported("the %s %.40q", kind, name))
	} else if err := args.check(b); err != nil {
		return p.reject(refuse("%w", err))
	}
	return &expr{func(e *env) Value { return b.call(e.rendering, x.value(e), args.evaluate(e)) }}
}

func (p *parser) callOf(callee *expr) *expr {
	args := p.argumentList()
	return &expr{func(e *env) Value { return e.call(callee.value(e), args.evaluate(e)) }}
}

func (p *parser) methodCall(object *expr, name string) *expr {
	args := p.argumentList()
	problem, valid := unsupported("the method %.40q", name), false
	for _, kind := range methodKinds {
		if b := builtins[kind][name]; b != nil {
			err := args.check(b)
			problem, valid = refuse("%w", err), valid || err == nil
		}
	}
	if !valid {
		return p.reject(problem)
	}
	var key Value = name
	return &expr{func(e *env) Value {
		self := object.value(e)
		f := e.attribute(self, key, undefined{})
		if f == (undefined{}) {
			panic(fail("%s has no method %q", describe(self), name))
		}
		return e.call(f, args.evaluate(e))
	}}
}

// method is a global function, or a method with its receiver.
type method struct {
	builtin *builtin // nil if Python has the method and we do not
	name    string
	self    Value
}

func (r *rendering) call(callee Value, a arguments) Value {
	switch f := callee.(type) {
	case *macro:
		return f.call(a)
	case *joiner:
		return f.next()
	case *method:
		if f.builtin == nil {
			panic(unsupported("the method %.40q of %s", f.name, describe(f.self)))
		}
		return f.builtin.call(r, f.self, a)
	case undefined:
		panic(unsupported("the function %.40q", f.name))
	}
	panic(fail("%s is not callable", describe(callee)))
}

// builtin is a filter, test, method or global function.
type builtin struct {
	kind, signature string
	run             func(*call) Value

	name                    string
	params                  []string
	defaults                []Value // of the last parameters
	positionalOnly          bool
	takesArgs, takesKeyword bool // *args and **kwargs
}

// call is one call of a builtin, which must not keep it.
type call struct {
	*rendering
	self  Value     // the receiver, or the operand of a filter or test
	args  []Value   // by parameter
	extra arguments // *args and **kwargs
}

var paramPattern = lazyregexp.New(`(?:'[^']*'|[^, '])+`)

// parseSignature reads b.signature, which is in Python's notation.
func (b *builtin) parseSignature() {
	name, params, _ := strings.Cut(strings.TrimSuffix(b.signature, ")"), "(")
	b.name = name
	for _, param := range paramPattern.FindAllString(params, -1) {
		name, fallback, optional := strings.Cut(param, "=")
		switch name {
		case "/":
			b.positionalOnly = true
		case "*args":
			b.takesArgs = true
		case "**kwargs":
			b.takesKeyword = true
		default:
			b.params = append(b.params, name)
		}
		if optional {
			b.defaults = append(b.defaults, parseDefault(fallback))
		}
	}
}

func parseDefault(s string) Value {
	if v, ok := constants[s]; ok {
		return v
	} else if n, err := strconv.Atoi(s); err == nil {
		return n
	} else if x, err := strconv.ParseFloat(s, 64); err == nil {
		return x
	}
	return strings.Trim(s, "'")
}

// check reports whether b takes n positional arguments and the given keywords.
func (b *builtin) check(n int, keywords []string) error {
	problem := ""
	if n > len(b.params) && !b.takesArgs {
		problem = "too many arguments"
	}
	for _, name := range keywords {
		if i := slices.Index(b.params, name); i < 0 && !b.takesKeyword || i >= 0 && (i < n || b.positionalOnly) {
			problem = fmt.Sprintf("unexpected argument %.40q", name)
		}
	}
	for i := n; i < len(b.params)-len(b.defaults); i++ {
		if !slices.Contains(keywords, b.params[i]) {
			problem = fmt.Sprintf("missing argument %q", b.params[i])
		}
	}
	if problem != "" {
		return fmt.Errorf("%s for the %s %s", problem, b.kind, b.signature)
	}
	return nil
}

func (b *builtin) call(r *rendering, self Value, a arguments) Value {
	r.step(2 + len(a.positional) + len(a.names))
	if err := b.check(len(a.positional), a.names); err != nil {
		panic(refuse("%w", err))
	}
	n := min(len(a.positional), len(b.params))
	c := r.spare
	if c == nil {
		c = new(call)
	}
	*c, r.spare = call{r, self, a.positional[:n], arguments{positional: a.positional[n:]}}, nil
	if n < len(b.params) {
		c.args = make([]Value, len(b.params))
		copy(c.args[len(b.params)-len(b.defaults):], b.defaults)
		copy(c.args, a.positional)
	}
	for j, name := range a.names {
		if i := slices.Index(b.params, name); i >= 0 {
			c.args[i] = a.named[j]
		} else {
			c.extra.names, c.extra.named = append(c.extra.names, name), append(c.extra.named, a.named[j])
		}
	}
	result := b.run(c)
	r.spare = c
	if _, isMarkup := self.(markup); isMarkup && b.kind == strMethod {
		switch result.(type) {
		case string, *sequence: // Python's Markup escapes the arguments or marks the result
			panic(unsupported("the method %q after the filter safe or escape", b.name))
		}
	}
	return result
}

// keywords returns **kwargs as a dict.
func (c *call) keywords() *Dict {
	d := c.dict()
	for i, name := range c.extra.names {
		c.setItem(d, name, c.extra.named[i])
	}
	return d
}
