package jinja

import (
	"slices"
	"strings"
)

// parser compiles tokens to closures. The lexer's line follows the last token read.
type parser struct {
	*Template
	lexer
	next    int // index in tokens
	nesting int

	block  *block
	blocks []*block
	loads  int // counts reads of variables, to recognize constant expressions

	inLoop   bool // break is allowed
	untraced bool // inside a loop, or a block whose output is captured
	required bool // variables must have a value

	rowUses     int       // other than with a constant key
	unavoidable []refused // constructs that every rendering would reach
}

type refused struct {
	failure
	line int
}

func (p *parser) peek() token { return p.tokens[p.next] }

// ahead returns the text of the token that comes n after the next one.
func (p *parser) ahead(n int) string { return p.tokens[min(p.next+n, len(p.tokens)-1)].text }

func (p *parser) is(texts ...string) bool { return slices.Contains(texts, p.ahead(0)) }

func (p *parser) take() token {
	t := p.peek()
	p.next, p.line = min(p.next+1, len(p.tokens)-1), t.line
	return t
}

func (p *parser) accept(text string) bool {
	if !p.is(text) {
		return false
	}
	p.take()
	return true
}

func (p *parser) expect(text string) {
	if !p.accept(text) {
		panic(p.unexpected(text))
	}
}

func (p *parser) name() string {
	if p.peek().kind != nameToken {
		panic(p.unexpected("a name"))
	}
	return p.take().text
}

func (p *parser) unexpected(want string) failure {
	return fail("expected %s, found %.40q", want, p.take().text)
}

// since returns the source from token number start through the last token read.
func (p *parser) since(start int) string {
	return strings.TrimRightFunc(p.source[p.tokens[start].at:p.peek().at], isSpace)
}

// commaList calls item for each element up to the closing bracket.
func (p *parser) commaList(closing string, item func()) {
	for !p.accept(closing) {
		item()
		if !p.is(closing) {
			p.expect(",")
		}
	}
}

// nest bounds the parser's recursion. Use it as defer p.nest()().
func (p *parser) nest() func() {
	if p.nesting++; p.nesting > maxSourceNesting {
		panic(fail("the template is nested more than %d levels deep", maxSourceNesting))
	}
	return func() { p.nesting-- }
}

// reject compiles a construct that is refused. As in Jinja2, it is an error
// only when it runs, unless every rendering would run it.
func (p *parser) reject(f failure) *expr {
	p.unavoidable = append(p.unavoidable, refused{f, p.line})
	return &expr{func(*env) Value { panic(f) }}
}

// optional starts code that may not run. Use it as defer p.optional()().
func (p *parser) optional() func() {
	n := len(p.unavoidable)
	return func() { p.unavoidable = p.unavoidable[:n] }
}

func (p *parser) parseTemplate() {
	p.root = p.scope(func() { p.block.body = p.statements() })
	if len(p.unavoidable) > 0 {
		p.line = p.unavoidable[0].line
		panic(p.unavoidable[0].failure)
	}
	addName := func(name string) {
		if !p.isName[name] {
			p.names, p.isName[name] = append(p.names, name), true
		}
	}
	for _, b := range p.blocks {
		b.resolve()
	}
	for _, b := range p.blocks {
		for _, v := range b.variables {
			if v.read && v.origin(b).source == fromCaller {
				addName(v.name)
			}
		}
	}
	if p.isName["row"] {
		p.wholeRow = p.rowUses > 0
		for _, key := range p.rowKeys {
			addName(key)
		}
	}
}

// scope compiles a block that has its own variables.
func (p *parser) scope(parse func()) *block {
	b := &block{parent: p.block, slots: map[string]int{}}
	p.block, p.blocks = b, append(p.blocks, b)
	parse()
	p.block = b.parent
	return b
}
