package jinja

import (
	"slices"
	"strings"
)

// expr is a compiled expression.
type expr struct{ eval func(*env) Value }

func (x *expr) value(e *env) Value {
	e.descend()
	v := x.eval(e)
	e.depth--
	return v
}

func constant(v Value) *expr { return &expr{func(*env) Value { return v }} }

var constants = map[string]Value{"true": true, "True": true, "false": false, "False": false, "none": nil, "None": nil}

// The binary operators, from the lowest precedence to the highest.
var (
	comparisons = []string{"==", "!=", "<", "<=", ">", ">=", "in", "not in"}
	arithmetic  = [][]string{{"+", "-"}, {"~"}, {"*", "/", "//", "%"}, {"**"}}
)

// tuple parses items that are separated by commas. One item without a comma is no tuple.
func (p *parser) tuple(item func() *expr) *expr {
	items := []*expr{item()}
	if !p.is(",") {
		return items[0]
	}
	for p.accept(",") && !p.is(")", "}}", "%}") {
		items = append(items, item())
	}
	return sequenceOf(tuple, items)
}

func sequenceOf(kind sequenceKind, items []*expr) *expr {
	return &expr{func(e *env) Value { return e.sequence(kind, values(e, items)) }}
}

func values(e *env, items []*expr) []Value {
	if len(items) == 0 {
		return nil
	}
	out := make([]Value, len(items))
	for i, x := range items {
		out[i] = x.value(e)
	}
	return out
}

func (p *parser) expression() *expr {
	defer p.nest()()
	endOptional := p.optional()
	x := p.or()
	for p.accept("if") {
		then := x
		condition := p.or()
		otherwise := constant(undefined{"the else part of an inline if"})
		if p.accept("else") {
			otherwise = p.expression()
		}
		endOptional()
		x = &expr{func(e *env) Value {
			if e.truth(condition.value(e)) {
				return then.value(e)
			}
			return otherwise.value(e)
		}}
	}
	return x
}

func (p *parser) or() *expr { return p.logical("or", func() *expr { return p.logical("and", p.not) }) }

func (p *parser) logical(op string, operand func() *expr) *expr {
	x := operand()
	defer p.optional()()
	for stopAt := op == "or"; p.accept(op); {
		left, right := x, operand()
		x = &expr{func(e *env) Value {
			if v := left.value(e); e.truth(v) == stopAt {
				return v
			}
			return right.value(e)
		}}
	}
	return x
}

func (p *parser) not() *expr {
	if !p.accept("not") {
		return p.comparison()
	}
	defer p.nest()()
	return negation(p.not())
}

func negation(x *expr) *expr { return &expr{func(e *env) Value { return !e.truth(x.value(e)) }} }

func (p *parser) comparison() *expr {
	first := p.arithmetic(0)
	var ops []string
	var operands []*expr
	for p.is(comparisons...) || p.is("not") && p.ahead(1) == "in" {
		op := p.take().text
		if op == "not" {
			op += " " + p.take().text
		}
		ops, operands = append(ops, op), append(operands, p.arithmetic(0))
	}
	if ops == nil {
		return first
	}
	return &expr{func(e *env) Value {
		a := first.value(e)
		for i, op := range ops {
			b := operands[i].value(e)
			if !e.compare(op, a, b) {
				return false
			}
			a = b
		}
		return true
	}}
}

func (p *parser) arithmetic(level int) *expr {
	if level == len(arithmetic) {
		return p.filters(p.unary())
	}
	loads := p.loads
	first := p.arithmetic(level + 1)
	var ops []string
	var operands []*expr
	for p.is(arithmetic[level]...) {
		constantLeft := p.loads == loads
		ops, operands = append(ops, p.take().text), append(operands, p.arithmetic(level+1))
		if ops[0] == "**" && constantLeft && p.loads > loads {
			first = nonNegativeBase(first)
		}
	}
	if ops == nil {
		return first
	}
	return &expr{func(e *env) Value {
		var buffer [8]string
		texts := buffer[:0] // a run of strings is concatenated once
		a := first.value(e)
		for i, op := range ops {
			b := operands[i].value(e)
			left, leftIsText := a.(string)
			right, rightIsText := b.(string)
			if op == "~" {
				left, right = e.str(a), e.str(b)
				a = ""
			} else if op != "+" || !leftIsText || !rightIsText {
				if len(texts) > 0 {
					a, texts = e.join(texts, ""), texts[:0]
				}
				a = e.arithmetic(op, a, b)
				continue
			}
			if len(texts) == 0 {
				texts = append(texts, left)
			}
			texts = append(texts, right)
		}
		if len(texts) > 0 {
			return e.join(texts, "")
		}
		return a
	}}
}

// nonNegativeBase refuses (-2) ** n, for which Jinja2 computes -(2 ** n) by mistake.
func nonNegativeBase(x *expr) *expr {
	return &expr{func(e *env) Value {
		v := x.value(e)
		if n, ok := e.number(v); ok && strings.HasPrefix(e.str(n), "-") {
			panic(unsupported("a negative constant before ** with a variable exponent"))
		}
		return v
	}}
}

func (p *parser) unary() *expr {
	start := p.next
	if !p.is("-", "+") {
		return p.postfix(p.primary(), start)
	}
	defer p.nest()()
	op, x := p.take().text, p.unary()
	return &expr{func(e *env) Value { return e.sign(op, x.value(e)) }}
}

func (p *parser) primary() *expr {
	switch t := p.peek(); {
	case t.kind == nameToken:
		return p.variable(p.take().text)
	case t.kind == literalToken:
		text, isText := p.take().value.(string)
		if !isText {
			return constant(t.value)
		}
		texts := []string{text}
		for isStringLiteral(p.peek()) {
			texts = append(texts, p.take().value.(string))
		}
		return constant(strings.Join(texts, ""))
	case p.accept("("):
		if p.accept(")") {
			return sequenceOf(tuple, nil)
		}
		x := p.tuple(p.expression)
		p.expect(")")
		return x
	case p.accept("["):
		var items []*expr
		p.commaList("]", func() { items = append(items, p.expression()) })
		return sequenceOf(list, items)
	case p.accept("{"):
		var pairs []*expr
		p.commaList("}", func() {
			key := p.expression()
			p.expect(":")
			pairs = append(pairs, key, p.expression())
		})
		return &expr{func(e *env) Value {
			d := e.dict()
			for pair := range slices.Chunk(pairs, 2) {
				e.setItem(d, pair[0].value(e), pair[1].value(e))
			}
			return d
		}}
	}
	panic(p.unexpected("an expression"))
}

func isStringLiteral(t token) bool {
	_, isText := t.value.(string)
	return t.kind == literalToken && isText
}

func (p *parser) variable(name string) *expr {
	if v, ok := constants[name]; ok {
		return constant(v)
	}
	p.loads++
	slot := p.block.load(name)
	x := &expr{func(e *env) Value { return e.slots[slot] }}
	if p.is("(") {
		return x
	}
	p.block.variables[slot].read, p.readsVariable = true, true
	if name == "row" {
		p.noteRowUse()
	}
	if p.is("is") {
		return x
	}
	return p.require(x, name)
}

// noteRowUse records which column the tokens after the variable row select.
func (p *parser) noteRowUse() {
	at := func(n int) token { return p.tokens[min(p.next+n, len(p.tokens)-1)] }
	switch {
	case p.is("[") && isStringLiteral(at(1)) && p.ahead(2) == "]":
		p.rowKeys = append(p.rowKeys, at(1).value.(string))
	case p.is(".") && p.ahead(1) == "get" && isStringLiteral(at(3)) && (p.ahead(4) == ")" || p.ahead(4) == ","):
		p.rowKeys = append(p.rowKeys, at(3).value.(string))
	case p.is(".") && !pythonAttributes["dict"][p.ahead(1)]:
		p.rowKeys = append(p.rowKeys, p.ahead(1))
	default:
		p.rowUses++
	}
}

// postfix parses attributes, subscripts and calls of x, which began at token number start.
func (p *parser) postfix(x *expr, start int) *expr {
	for {
		switch object := x; {
		case p.is("("):
			x = p.callOf(object)
		case p.accept("["):
			x = p.subscript(object, start)
		case p.is(".") && p.ahead(2) == "(":
			p.take()
			x = p.methodCall(object, p.name())
		case p.accept("."):
			if index, ok := p.peek().value.(int); ok {
				p.take()
				x = itemOf(object, constant(index), p.since(start))
				continue
			}
			name := p.name()
			x = attributeOf(object, name, undefined{p.since(start)})
		default:
			return x
		}
	}
}

func itemOf(object, key *expr, label string) *expr {
	var missing Value = undefined{label}
	return &expr{func(e *env) Value { return e.item(object.value(e), key.value(e), missing) }}
}

func (p *parser) subscript(object *expr, start int) *expr {
	bounds := [3]*expr{constant(nil), constant(nil), constant(nil)}
	if !p.is(":") {
		bounds[0] = p.tuple(p.expression)
		if p.accept("]") {
			return itemOf(object, bounds[0], p.since(start))
		}
	}
	for i := 1; i < len(bounds) && p.accept(":"); i++ {
		if !p.is(":", "]") {
			bounds[i] = p.expression()
		}
	}
	p.expect("]")
	return &expr{func(e *env) Value {
		return e.slice(object.value(e), bounds[0].value(e), bounds[1].value(e), bounds[2].value(e))
	}}
}

func (p *parser) filters(x *expr) *expr {
	for {
		switch {
		case p.accept("|"):
			x = p.builtinCall(filter, x)
		case p.accept("is"):
			negated := p.accept("not")
			x = p.builtinCall(test, x)
			if negated {
				x = negation(x)
			}
		case p.is("("):
			x = p.callOf(x)
		default:
			return x
		}
	}
}
