package jinja

import (
	"maps"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Releases up to b290857 used another evaluator, and keyed the token cache by a
// chat template's source. This file recognizes the templates that it rendered as
// Jinja2 does, so that they keep their caches and checkpoints. It errs toward
// reporting a correction, which costs a new cache entry, whereas the opposite
// error would train on the wrong text. It does not cover differences that need
// rare data, such as U+001C at the end of a string that is stripped.

var (
	// The builtins that were right, with the number of positional arguments that they were right for.
	filtersRightBefore = map[string]int{
		"trim": 1, "tojson": 0, "length": 0, "count": 0, "default": 2, "d": 2, "items": 0, "list": 0, "first": 0, "last": 0, "reverse": 0,
		"replace": 3, "join": 1, "select": 2, "reject": 2, "selectattr": 3, "rejectattr": 3, "map": 0, "abs": 0, "string": 0,
	}
	methodsRightBefore = map[string]int{
		"strip": 1, "lstrip": 1, "rstrip": 1, "split": 1, "startswith": 1, "endswith": 1, "replace": 3, "count": 1,
		"items": 0, "keys": 0, "values": 0, "get": 2, "cycle": 99,
	}
	keywordsRightBefore = setOf("indent separators sort_keys ensure_ascii attribute boolean")
	caseChanges         = setOf("upper lower title capitalize") // right for roles

	// Names that stand for strings or integers. Other values were converted to text wrongly.
	textNamePattern = lazyregexp.New(`^(?:\w*(?:role|content|name|token|prompt|text|_message|date\w*)|index0?|length|id|type|trim|tojson|strip|upper|capitalize|title)$`)
	escapeNotKnown  = lazyregexp.New(`^(?:[^\\]|\\[^abfrvxuU0-7\n])*\\[abfrvxuU0-7\n]`)
)

// renderedOtherwiseBefore reports whether a valid template may have given other text.
func renderedOtherwiseBefore(source string, tokens []token, isRow bool) bool {
	for i, t := range tokens {
		readsCells := isRow && slices.Contains([]string{"if", "or", "and", "not", "+", "*", "==", "!=", "in"}, t.text)
		if readsCells || (tokenAt{tokens, i}).wasWrong() {
			return true
		}
	}
	return strings.Contains(source, "{#+") || strings.Contains(source, "+#}") || readsEarlierIteration(tokens)
}

type tokenAt struct {
	tokens []token
	i      int
}

func (t tokenAt) plus(n int) tokenAt { return tokenAt{t.tokens, min(max(t.i+n, 0), len(t.tokens)-1)} }
func (t tokenAt) token() token       { return t.tokens[t.i] }
func (t tokenAt) is(texts ...string) bool {
	return slices.Contains(texts, t.token().text)
}

func (t tokenAt) wasWrong() bool {
	token := t.token()
	before := t.plus(-1)
	after := t.plus(1)
	_, isFloat := token.value.(float64)
	switch {
	case token.kind == textToken: // of a raw block
		return strings.Contains(token.value.(string), "{{") ||
			strings.Contains(token.value.(string), "{%") || strings.Contains(token.value.(string), "{#")
	case token.kind == literalToken:
		return isFloat || escapeNotKnown.MatchString(token.text)
	case token.kind != nameToken && token.value == "+", t.is("**", "/", "null"), before.is("{%") && t.is("filter", "call"):
		return true
	case t.is("dict", "joiner") && after.is("("), t.is("depth", "depth0") && t.plus(-2).is("loop"):
		return true
	case t.is("namespace") && after.is("("):
		return !t.plus(2).is(")") && !t.plus(3).is("=")
	case t.is("for") && before.is("{%") && t.plus(2).is(","):
		for ; t.token().kind != endToken; t = t.plus(1) {
			if t.is("if") {
				return true
			}
		}
	case t.is("(") && before.is("{{"): // a tuple was printed as a list
		return after.operandEnd().plus(1).is(",")
	case t.is("-") && before.token().kind == symbolToken && !before.is(")", "]"): // a filter was applied before the sign
		return after.closing().plus(1).is("|")
	case t.is("%", "//"):
		return !before.is("index", "index0", "length") || after.token().kind != literalToken
	case t.is("*"):
		return before.is("]") || isStringLiteral(after.token())
	case t.is("~"):
		return !before.endsText() || !after.operandEnd().endsText()
	case t.is("<", "<=", ">", ">=", "==", "!="):
		isChain := after.operandEnd().plus(1).is("<", "<=", ">", ">=", "==", "!=")
		ordersText := !t.is("==", "!=") && (isStringLiteral(before.token()) || isStringLiteral(after.token()))
		return isChain || ordersText ||
			t.is("==") && after.is("true", "True") && !before.is("true", "false", "add_generation_prompt", "enable_thinking")
	case t.is("sequence", "sameas", "upper", "lower", "number") && (before.is("is") || before.is("not") && t.plus(-2).is("is")):
		return true
	case t.is("strftime_now") && after.is("("):
		format, _ := t.plus(2).token().value.(string)
		return slices.ContainsFunc(directivePattern.FindAllString(format, -1), func(d string) bool {
			return strings.ContainsAny(d, "ejIpFTzZ") || d == "%-m"
		})
	case before.is("|"):
		return t.callWasWrong(filtersRightBefore) || t.is("string") && !t.plus(-2).endsText() ||
			t.is("first", "last", "list") && t.plus(-2).endsText()
	case before.is(".") && after.is("("):
		return t.callWasWrong(methodsRightBefore) || t.is("keys", "values", "items") && t.plus(3).is("}}")
	}
	return false
}

// callWasWrong checks the filter or method whose name is t.
func (t tokenAt) callWasWrong(right map[string]int) bool {
	if caseChanges[t.token().text] {
		return !t.plus(-2).is("role") && t.plus(-3).token().value != "role"
	}
	limit, known := right[t.token().text]
	if !known || !t.plus(1).is("(") {
		return !known
	}
	end, positional := t.plus(1).closing(), 0
	for a := t.plus(2); a.i < end.i; a = a.closing().plus(1) {
		if !a.plus(-1).is("(", ",") {
			continue
		} else if !a.plus(1).is("=") {
			positional++
		} else if !keywordsRightBefore[a.token().text] {
			return true
		}
		isPath := t.is("selectattr", "rejectattr") && positional == 1 || a.is("attribute")
		if a.is("(") || t.is("split", "strip", "lstrip", "rstrip") && a.is("none", "None") ||
			isPath && strings.Contains(a.token().text+a.plus(2).token().text, ".") {
			return true
		}
	}
	return positional > limit || t.is("lstrip", "rstrip") && positional == 0
}

// closing returns the bracket that closes t, or t if it opens none.
func (t tokenAt) closing() tokenAt {
	for depth := 0; ; t.i++ {
		if depth += boolToInt(t.is("(", "[", "{")) - boolToInt(t.is(")", "]", "}")); depth <= 0 || t.i == len(t.tokens)-1 {
			return t
		}
	}
}

// operandEnd returns the last token of the operand that starts at t, with its attributes, calls and filters.
func (t tokenAt) operandEnd() tokenAt {
	for t = t.closing(); ; {
		if next := t.plus(1); next.is("(", "[") {
			t = next.closing()
		} else if next.is(".", "|") {
			t = t.plus(2)
		} else {
			return t
		}
	}
}

// endsText reports whether the operand that ends at t is a string or an integer, judging by its name.
func (t tokenAt) endsText() bool {
	if t.is("]") {
		key, _ := t.plus(-1).token().value.(string)
		return textNamePattern.MatchString(key)
	} else if t.is(")") && t.plus(-1).is("(") {
		t = t.plus(-2)
	}
	return t.token().kind == literalToken || textNamePattern.MatchString(t.token().text)
}

// readsEarlierIteration reports whether a loop may read a variable before it
// assigns it. Such a variable used to keep its value from the previous iteration.
func readsEarlierIteration(tokens []token) bool {
	type loopState struct{ assigned, stored, readEarly map[string]bool }
	type branch struct {
		before, common map[string]bool // assigned before the if tag, and in all of its finished branches
		hasElse        bool
	}
	var loops []loopState
	var branches []branch
	var targets []string // of the current set tag
	for i, token := range tokens {
		t := tokenAt{tokens, i}
		isTag := t.plus(-1).is("{%")
		if isTag && t.is("for") {
			l := loopState{map[string]bool{}, map[string]bool{}, map[string]bool{}}
			for name := t.plus(1); !name.is("in"); name = name.plus(1) {
				l.assigned[name.token().text] = true
			}
			loops, branches = append(loops, l), append(branches, branch{})
		}
		if len(loops) == 0 {
			continue
		}
		l, b := &loops[len(loops)-1], &branches[len(branches)-1]
		switch {
		case isTag && t.is("endfor"):
			for name := range l.stored {
				if l.readEarly[name] {
					return true
				}
			}
			early := l.readEarly
			loops = loops[:len(loops)-1]
			branches = branches[:len(branches)-1]
			if len(loops) > 0 {
				for name := range early {
					outer := loops[len(loops)-1]
					outer.readEarly[name] = outer.readEarly[name] || !outer.assigned[name]
				}
			}
		case len(l.assigned) > 256: // keeps the copies cheap
			return true
		case isTag && t.is("if"):
			branches = append(branches, branch{before: maps.Clone(l.assigned)})
		case isTag && t.is("elif", "else", "endif") && b.before != nil:
			if b.common == nil {
				b.common = l.assigned
			}
			maps.DeleteFunc(b.common, func(name string, _ bool) bool { return !l.assigned[name] })
			l.assigned = maps.Clone(b.before)
			if t.is("else") {
				b.hasElse = true
			} else if t.is("endif") {
				if b.hasElse {
					l.assigned = b.common
				}
				branches = branches[:len(branches)-1]
			}
		case token.kind == endToken:
			for _, name := range targets {
				l.assigned[name], l.stored[name] = true, true
			}
			targets = nil
		case token.kind != nameToken || t.plus(-1).is(".", "|"):
		case t.plus(-1).is("set") && !t.plus(1).is("."):
			targets = append(targets, token.text)
		case !l.assigned[token.text] && !t.plus(1).is("="):
			l.readEarly[token.text] = true
		}
	}
	return false
}
