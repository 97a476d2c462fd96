package jinja

func (p *parser) forTag() statement {
	t := p.target()
	p.expect("in")
	iterable := p.tuple(p.or)
	defer p.optional()()
	var condition *expr
	var assignTested, assign func(*env, Value)
	var test, otherwise *block
	if p.accept("if") {
		test = p.scope(func() { assignTested, condition = p.assignment(t, p.block.parameter), p.expression() })
	}
	if p.accept("recursive") {
		iterable = p.reject(unsupported("a recursive loop"))
	}
	p.openBody()
	traced, loopSlot := !p.untraced, 0
	body := p.scope(func() {
		defer p.setContext(true, true)()
		assign, loopSlot = p.assignment(t, p.block.parameter), p.block.parameter("loop")
		p.block.body = p.statements("else", "endfor")
	})
	if p.take().text == "else" {
		defer p.setContext(p.inLoop, true)()
		otherwise = p.scope(func() { p.block.body = p.body("endfor") })
	}
	return func(e *env) (f flow) {
		source := iterable.value(e)
		snapshot := e.derive(generator, source, e.iterate(source))
		l := &loop{items: snapshot.items}
		if test != nil {
			inner := test.enter(e)
			l.items, l.untested = nil, l.items
			l.accepts = func(item Value) bool {
				assignTested(inner, item)
				return e.truth(condition.value(inner))
			}
		}
		completed := false // as in Jinja2, an iteration that ends with break or continue does not count
		for inner := body.enter(e); l.has(e.rendering, l.index); l.index++ {
			if l.index > 0 {
				body.reset(inner)
			}
			inner.slots[loopSlot] = l
			assign(inner, l.items[l.index])
			if traced && e.trace != nil && t.parts == nil {
				e.write(e.trace(l.items[l.index]))
			}
			ended := body.body(inner)
			if ended == breakLoop {
				break
			}
			completed = completed || ended == proceed
			snapshot.checkSource()
		}
		if otherwise != nil && !completed {
			f = otherwise.body(otherwise.enter(e))
		}
		if traced && e.trace != nil {
			e.write(e.trace(nil))
		}
		return f
	}
}

// loop is the variable loop. The condition of a for tag is tested as late as
// possible, because it may depend on what earlier iterations assigned.
type loop struct {
	index           int
	items, untested []Value
	accepts         func(Value) bool
}

// has reports whether the loop has an item number i.
func (l *loop) has(r *rendering, i int) bool {
	for i >= len(l.items) && len(l.untested) > 0 {
		item := l.untested[0]
		l.untested = l.untested[1:]
		if l.accepts(item) {
			r.alloc(1, itemBytes)
			l.items = append(l.items, item)
		}
	}
	return i >= 0 && i < len(l.items)
}

func (l *loop) length(r *rendering) int {
	l.has(r, len(l.items)+len(l.untested))
	return len(l.items)
}

func (l *loop) item(r *rendering, i int) Value {
	if !l.has(r, i) {
		return undefined{"the item before the first or after the last"}
	}
	return l.items[i]
}

// loopAttributes lists the supported attributes of the variable loop.
var loopAttributes = map[string]func(*rendering, *loop) Value{
	"index":     func(_ *rendering, l *loop) Value { return l.index + 1 },
	"index0":    func(_ *rendering, l *loop) Value { return l.index },
	"revindex":  func(r *rendering, l *loop) Value { return l.length(r) - l.index },
	"revindex0": func(r *rendering, l *loop) Value { return l.length(r) - l.index - 1 },
	"first":     func(_ *rendering, l *loop) Value { return l.index == 0 },
	"last":      func(r *rendering, l *loop) Value { return !l.has(r, l.index+1) },
	"length":    func(r *rendering, l *loop) Value { return l.length(r) },
	"previtem":  func(r *rendering, l *loop) Value { return l.item(r, l.index-1) },
	"nextitem":  func(r *rendering, l *loop) Value { return l.item(r, l.index+1) },
	"depth":     func(*rendering, *loop) Value { return 1 },
	"depth0":    func(*rendering, *loop) Value { return 0 },
}
