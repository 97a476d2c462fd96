package jinja

import "slices"

// macro is a macro, or the body of a call tag, with the variables around its definition.
type macro struct {
	*macroCode
	env *env
}

type macroCode struct {
	name     string
	block    *block
	params   []macroParam
	index    map[string]int // in params
	implicit map[string]int // slots of caller, varargs and kwargs, if the body mentions them
}

type macroParam struct {
	slot     int
	fallback *expr // may be nil
}

func (p *parser) macroTag() statement {
	name := p.name()
	slot := p.block.store(name)
	code := p.macroCode(name, func() {}, "endmacro")
	return func(e *env) flow { e.slots[slot] = &macro{code, e}; return proceed }
}

func (p *parser) callTag() statement {
	var callee *expr
	var args *argumentList
	code := p.macroCode("caller", func() {
		inner := p.block
		p.block = inner.parent
		callee, args = p.primary(), p.argumentList()
		p.block = inner
	}, "endcall")
	return func(e *env) flow {
		f, a := callee.value(e), args.evaluate(e)
		a.names, a.named = append(slices.Clip(a.names), "caller"), append(a.named, &macro{code, e})
		e.write(e.str(e.call(f, a)))
		return proceed
	}
}

// macroCode parses the parameters, calls restOfTag, and parses the body.
func (p *parser) macroCode(name string, restOfTag func(), end string) *macroCode {
	defer p.optional()()
	defer p.setContext(false, true)()
	m := &macroCode{name: name, index: map[string]int{}, implicit: map[string]int{}}
	m.block = p.scope(func() {
		if p.accept("(") {
			p.commaList(")", func() {
				name := p.name()
				param := macroParam{slot: p.block.parameter(name)}
				if p.accept("=") {
					param.fallback = p.expression()
				}
				m.index[name], m.params = len(m.params), append(m.params, param)
			})
		}
		restOfTag()
		start := p.next
		p.block.body = p.body(end)
		for i := start; i < p.next; i++ {
			name := p.tokens[i].text
			if name != "caller" && name != "varargs" && name != "kwargs" || p.tokens[i-1].text == "." {
				continue
			}
			if _, explicit := m.index[name]; !explicit {
				m.implicit[name] = p.block.parameter(name)
			}
		}
	})
	return m
}

func (m *macro) call(a arguments) Value {
	e := m.block.enter(m.env)
	n := min(len(a.positional), len(m.params))
	for i, v := range a.positional[:n] {
		e.slots[m.params[i].slot] = v
	}
	if slot, ok := m.implicit["varargs"]; ok {
		e.slots[slot] = e.sequence(tuple, a.positional[n:])
	} else if n < len(a.positional) {
		panic(refuse("the macro %s takes at most %d arguments", m.name, n))
	}
	var extra *Dict
	if slot, ok := m.implicit["kwargs"]; ok {
		extra = &Dict{}
		e.slots[slot] = extra
	}
	given := make([]bool, len(m.params))
	for j, name := range a.names {
		e.scan(name)
		if i, ok := m.index[name]; ok && i >= n {
			e.slots[m.params[i].slot], given[i] = a.named[j], true
		} else if slot, ok := m.implicit[name]; ok && name == "caller" {
			e.slots[slot] = a.named[j]
		} else if extra != nil {
			e.setItem(extra, name, a.named[j])
		} else {
			panic(refuse("the macro %s got the unexpected argument %.40q", m.name, name))
		}
	}
	for i, param := range m.params {
		if i >= n && !given[i] && param.fallback != nil {
			e.slots[param.slot] = param.fallback.value(e)
		}
	}
	line := e.line
	text, _ := m.block.capture(e)
	e.line = line
	return text
}
