package jinja

import (
	"slices"
	"strings"
)

// flow tells how a statement ended.
type flow uint8

const (
	proceed flow = iota
	breakLoop
	continueLoop
)

type statement func(*env) flow

// tags lists the supported statements, apart from raw, which the lexer reads.
var tags map[string]func(*parser) statement

func init() {
	tags = map[string]func(*parser) statement{
		"if": (*parser).ifTag, "for": (*parser).forTag, "set": (*parser).setTag, "with": (*parser).withTag,
		"macro": (*parser).macroTag, "call": (*parser).callTag, "filter": (*parser).filterTag, "generation": (*parser).generationTag,
		"break":    func(p *parser) statement { return p.jump(breakLoop) },
		"continue": func(p *parser) statement { return p.jump(continueLoop) },
	}
}

// statements parses up to one of the given tags, and stops before its name.
func (p *parser) statements(ends ...string) statement {
	defer p.nest()()
	var body []statement
	var lines []int
	for {
		t := p.take()
		if t.kind == eofToken && len(ends) > 0 {
			panic(fail("unclosed block; end it with {%% %s %%}", ends[len(ends)-1]))
		} else if t.kind == eofToken || t.text == "{%" && p.is(ends...) {
			break
		}
		body, lines = append(body, p.statement(t)), append(lines, t.line)
	}
	return func(e *env) (f flow) {
		e.descend()
		for i := 0; i < len(body) && f == proceed; i++ {
			e.line = lines[i]
			f = body[i](e)
		}
		e.depth--
		return f
	}
}

// openBody parses the end of a tag that has a body. Jinja2 allows Python's colon there.
func (p *parser) openBody() {
	p.accept(":")
	p.expect("%}")
}

// body parses the end of a tag and the statements through the end tag's name.
func (p *parser) body(end string) statement {
	p.openBody()
	body := p.statements(end)
	p.take()
	return body
}

func (p *parser) statement(t token) statement {
	if t.kind == textToken {
		text := t.value.(string)
		return func(e *env) flow { e.write(text); return proceed }
	} else if t.text == "{{" {
		return p.output()
	}
	s := p.tagBody(p.name())
	p.expect("%}")
	return s
}

// tagBody parses a statement up to its last %}.
func (p *parser) tagBody(name string) statement {
	switch {
	case tags[name] != nil:
		return tags[name](p)
	case name == "include" || name == "import" || name == "from" || name == "extends":
		p.next += len(p.restOfTag())
		refusal := p.reject(refuse("the tag %q is not supported: a template cannot read files", name))
		return func(e *env) flow { refusal.value(e); return proceed }
	case strings.HasPrefix(name, "end") || name == "else" || name == "elif":
		panic(fail("unexpected {%% %s %%}", name))
	}
	panic(unsupported("the tag %.40q", name))
}

func (p *parser) restOfTag() []token {
	rest := p.tokens[p.next:]
	return rest[:slices.IndexFunc(rest, func(t token) bool { return t.kind == endToken })]
}

// output parses {{ }}. In a row template, its variables and its result must
// have values, unless the expression provides for missing ones.
func (p *parser) output() statement {
	tokens, start := p.restOfTag(), p.next
	p.required = p.row && !slices.ContainsFunc(tokens, func(t token) bool {
		return t.text == "if" || t.text == "or" || t.text == "default"
	}) &&
		!containsPair(tokens, "|", "d")
	x := p.tuple(p.expression)
	if len(tokens) > 1 {
		x = p.require(x, p.since(start))
	}
	p.required = false
	p.expect("}}")
	return func(e *env) flow { e.write(e.str(x.value(e))); return proceed }
}

func containsPair(tokens []token, first, second string) bool {
	for i := 1; i < len(tokens); i++ {
		if tokens[i-1].text == first && tokens[i].text == second {
			return true
		}
	}
	return false
}

func (p *parser) require(x *expr, label string) *expr {
	if !p.required {
		return x
	}
	return &expr{func(e *env) Value {
		v := x.value(e)
		if v == nil || isUndefined(v) {
			panic(undefined{label}.failure())
		}
		return v
	}}
}

func (p *parser) ifTag() statement {
	conditions := []*expr{p.tuple(p.or)}
	defer p.optional()()
	p.block.branches++
	var bodies []statement
	for {
		p.openBody()
		bodies = append(bodies, p.statements("elif", "else", "endif"))
		end := p.take().text
		if end == "else" {
			conditions, bodies = append(conditions, constant(true)), append(bodies, p.body("endif"))
		}
		if end != "elif" {
			break
		}
		conditions = append(conditions, p.tuple(p.or))
	}
	p.block.branches--
	return func(e *env) flow {
		for i, condition := range conditions {
			if e.truth(condition.value(e)) {
				return bodies[i](e)
			}
		}
		return proceed
	}
}

// target is the left side of an assignment: a name, a namespace's attribute or a tuple.
type target struct {
	name, attribute string
	parts           []target
}

func (p *parser) target() target {
	defer p.nest()()
	var parts []target
	for {
		var t target
		if p.accept("(") {
			t = p.target()
			p.expect(")")
		} else {
			t.name = p.name()
			if p.accept(".") {
				t.attribute = p.name()
			} else if _, isConstant := constants[t.name]; isConstant {
				panic(fail("cannot assign to %s", t.name))
			}
		}
		if parts == nil && !p.is(",") {
			return t
		}
		parts = append(parts, t)
		if !p.accept(",") || p.is(")") {
			return target{parts: parts}
		}
	}
}

// assignment compiles t for the current block. declare returns a name's slot.
func (p *parser) assignment(t target, declare func(string) int) func(*env, Value) {
	switch {
	case t.attribute != "":
		slot, key := p.block.load(t.name), Value(t.attribute)
		return func(e *env, v Value) {
			ns, ok := e.slots[slot].(*namespace)
			if !ok {
				panic(refuse("cannot set %s.%s: create %[1]s with namespace()", t.name, t.attribute))
			}
			e.setItem(&ns.Dict, key, v)
		}
	case t.parts == nil:
		slot := declare(t.name)
		return func(e *env, v Value) { e.slots[slot] = v }
	}
	var parts []func(*env, Value)
	for _, part := range t.parts {
		parts = append(parts, p.assignment(part, declare))
	}
	return func(e *env, v Value) {
		items := e.items(v)
		if len(items) != len(parts) {
			panic(fail("cannot unpack %d values into %d variables", len(items), len(parts)))
		}
		for i, assign := range parts {
			assign(e, items[i])
		}
	}
}

func (p *parser) setTag() statement {
	t := p.target()
	if p.accept("=") {
		x := p.tuple(p.expression)
		assign := p.assignment(t, p.block.store)
		return func(e *env) flow { assign(e, x.value(e)); return proceed }
	}
	capture := p.filteredBlock(p.accept("|"), "endset")
	assign := p.assignment(t, p.block.store)
	return func(e *env) flow { return capture(e, assign) }
}

func (p *parser) filterTag() statement {
	capture := p.filteredBlock(true, "endfilter")
	return func(e *env) flow { return capture(e, func(e *env, v Value) { e.write(e.text(v)) }) }
}

// filteredBlock compiles a block whose output goes through filters and then to use.
func (p *parser) filteredBlock(hasFilter bool, end string) func(e *env, use func(*env, Value)) flow {
	defer p.setContext(p.inLoop, true)()
	var slot int
	x := &expr{func(e *env) Value { return e.slots[slot] }}
	b := p.scope(func() {
		slot = p.block.parameter("the block's text")
		for ; hasFilter; hasFilter = p.accept("|") {
			x = p.builtinCall(filter, x)
		}
		p.block.body = p.body(end)
	})
	return func(e *env, use func(*env, Value)) flow {
		inner := b.enter(e)
		text, f := b.capture(inner)
		if f == proceed {
			inner.slots[slot] = text
			use(e, x.value(inner))
		}
		return f
	}
}

// capture runs a block and returns its output instead of writing it.
func (b *block) capture(e *env) (string, flow) {
	start := len(e.out)
	f := b.body(e)
	text := strings.Join(e.out[start:], "")
	e.out = e.out[:start]
	return text, f
}

// setContext sets inLoop and untraced. Use it as defer p.setContext(...)().
func (p *parser) setContext(inLoop, untraced bool) func() {
	p.inLoop, inLoop = inLoop, p.inLoop
	p.untraced, untraced = untraced, p.untraced
	return func() { p.inLoop, p.untraced = inLoop, untraced }
}

func (p *parser) withTag() statement {
	var targets []target
	var values []*expr
	for !p.is("%}") {
		if len(targets) > 0 {
			p.expect(",")
		}
		targets = append(targets, p.target())
		p.expect("=")
		values = append(values, p.expression())
	}
	var assignments []func(*env, Value)
	b := p.scope(func() {
		for _, t := range targets {
			assignments = append(assignments, p.assignment(t, p.block.parameter))
		}
		p.block.body = p.body("endwith")
	})
	return func(e *env) flow {
		inner := b.enter(e)
		for i, assign := range assignments {
			assign(inner, values[i].value(e))
		}
		return b.body(inner)
	}
}

// generationTag is transformers' mark around the assistant's text. It prints its body.
func (p *parser) generationTag() statement {
	defer p.setContext(false, p.untraced)()
	b := p.scope(func() { p.block.body = p.body("endgeneration") })
	return func(e *env) flow { return b.body(b.enter(e)) }
}

func (p *parser) jump(f flow) statement {
	if !p.inLoop {
		panic(fail("break or continue outside a loop"))
	}
	return func(*env) flow { return f }
}
