package jinja

// block is the template, or the body of a loop, macro or other scoped tag.
// It has a slot for each variable that it mentions. Slots start as copies of
// the outer variables, so an assignment lasts until the block or iteration ends.
type block struct {
	parent    *block
	body      statement
	variables []variable // by slot
	slots     map[string]int
	branches  int // if tags that are open while parsing
}

// source tells where a variable gets its first value.
type source uint8

const (
	fromCaller source = iota // Render's variables, or a global function
	fromOuter
	fromNowhere // undefined until the block assigns it
	fromArgument
)

type variable struct {
	name       string
	source     source
	hops, slot int   // of the outer variable
	fallback   Value // a global function, or undefined
	read       bool
}

// mention returns a variable's slot. The first mention decides its source.
func (b *block) mention(name string, source source) int {
	slot, known := b.slots[name]
	if !known {
		slot = len(b.variables)
		b.slots[name] = slot
		b.variables = append(b.variables, variable{name: name, source: source, fallback: undefined{name}})
	}
	return slot
}

func (b *block) load(name string) int { return b.mention(name, fromCaller) }

// store hides the caller's variable from the start of the block, as Jinja2
// does, unless the assignment is conditional.
func (b *block) store(name string) int {
	if b.branches > 0 {
		return b.load(name)
	}
	return b.mention(name, fromNowhere)
}

func (b *block) parameter(name string) int {
	slot := b.mention(name, fromArgument)
	b.variables[slot].source = fromArgument
	return slot
}

// resolve links variables to those of outer blocks, once all are parsed.
func (b *block) resolve() {
	for i := range b.variables {
		v := &b.variables[i]
		for outer, hops := b.parent, 0; outer != nil && v.source != fromArgument; outer, hops = outer.parent, hops+1 {
			if slot, ok := outer.slots[v.name]; ok {
				v.source = fromOuter
				v.hops = hops
				v.slot = slot
				break
			}
		}
		if f := builtins[function][v.name]; f != nil && v.source == fromCaller {
			v.fallback = &method{builtin: f, name: v.name}
		}
	}
}

// origin returns the outermost variable that v, a variable of b, is copied from.
func (v variable) origin(b *block) variable {
	for v.source == fromOuter {
		for range v.hops + 1 {
			b = b.parent
		}
		v = b.variables[v.slot]
	}
	return v
}

// env holds the variables of a running block.
type env struct {
	*rendering
	parent *env
	slots  []Value
}

func (b *block) enter(parent *env) *env {
	parent.alloc(len(b.variables)+3, itemBytes/2)
	e := &env{parent.rendering, parent, make([]Value, len(b.variables))}
	b.reset(e)
	return e
}

func (b *block) reset(e *env) {
	e.step(len(b.variables))
	for i := range b.variables {
		v := &b.variables[i]
		e.slots[i] = v.fallback
		switch v.source {
		case fromOuter:
			outer := e.parent
			for range v.hops {
				outer = outer.parent
			}
			e.step(v.hops / 8)
			e.slots[i] = outer.slots[v.slot]
		case fromCaller:
			e.scan(v.name)
			if value, ok := e.vars[v.name]; ok {
				e.slots[i] = value
			}
		}
	}
}
