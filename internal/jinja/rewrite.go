package jinja

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

const quoted = `'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"`

var (
	tagPattern   = regexp.MustCompile(`(?s)\{#.*?#\}|\{\{(?:` + quoted + `|[^'"])*?\}\}|\{%(?:` + quoted + `|[^'"])*?%\}`)
	tokenPattern = regexp.MustCompile(`(?s)` + quoted + `|\d+\.\d+(?:[eE][-+]?\d+)?|[\pL\d_]+|\*\*|//|[=!<>]=|\S`)
	namePattern  = regexp.MustCompile(`^[\pL_]`)
	keywords     = strings.Fields("and or not in is if else true false none True False None")
)

// rewriter inserts calls to hooks into a template's source, because the engine
// exposes neither its syntax tree nor its built-in filters.
type rewriter struct {
	strict  bool     // printing a missing value is an error
	hooks   []string // used by the rewritten source
	names   []string
	literal int // bytes outside tags
	depth   int // of open loops and blocks that capture output
}

func (w *rewriter) rewrite(source string) string {
	w.literal = len(source)
	return tagPattern.ReplaceAllStringFunc(source, func(tag string) string {
		w.literal -= len(tag)
		from, to := 2, len(tag)-2
		if tag[from] == '-' {
			from++
		}
		if to > from && tag[to-1] == '-' {
			to--
		}
		tokens := tokenPattern.FindAllString(tag[from:to], -1)
		switch {
		case tag[1] == '#' || len(tokens) == 0:
			return tag
		case tag[1] == '{':
			return tag[:from] + " " + w.output(tokens) + " " + tag[to:]
		}
		return tag[:from] + " " + w.statement(tokens) + " " + tag[to:]
	})
}

// use records that the template needs a hook and returns its name.
func (w *rewriter) use(hook string) string {
	if !slices.Contains(w.hooks, hook) {
		w.hooks = append(w.hooks, hook)
	}
	return hook
}

// output rewrites the inside of {{ }}.
func (w *rewriter) output(tokens []string) string {
	hasFallback := slices.ContainsFunc(tokens, func(t string) bool { return t == "if" || t == "or" || t == "default" })
	required := w.strict && !hasFallback
	text := w.expression(tokens, required)
	if required && len(tokens) > 1 {
		text = w.require(text, strings.Join(tokens, ""))
	}
	return w.use("_print") + "((" + text + "))"
}

func (w *rewriter) require(expression, label string) string {
	return fmt.Sprintf("%s((%s), %q)", w.use("_require"), expression, label)
}

// statement rewrites the inside of {% %}.
func (w *rewriter) statement(tokens []string) string {
	if i := slices.Index(tokens, "="); tokens[0] == "set" && i > 0 {
		return fmt.Sprintf("set %s = %s((%s))", strings.Join(tokens[1:i], ""), w.use("_assign"), w.expression(tokens[i+1:], false))
	}
	text := tokens[0] + " " + w.expression(tokens[1:], false)
	// The empty if ends in the original closing delimiter, so whitespace control is unchanged.
	thenCall := func(hook, argument string) string {
		return text + " %}{{ " + w.use(hook) + "(" + argument + ") }}{% if 0 %}{% endif"
	}
	switch tokens[0] {
	case "for":
		if w.depth++; w.depth == 1 && tokens[2] == "in" {
			return thenCall("_iterate", tokens[1])
		}
		return thenCall("_iterate", "")
	case "endfor":
		if w.depth--; w.depth == 0 {
			return thenCall("_iterate", "_undefined")
		}
	case "macro", "call":
		w.depth++
		return thenCall("_enter", "")
	case "set", "filter":
		w.depth++
	case "endmacro", "endcall", "endset", "endfilter":
		w.depth--
	}
	return text
}

// expression redirects filters and functions to hooks. If required is set, each
// variable must have a value.
func (w *rewriter) expression(tokens []string, required bool) string {
	at := func(i int) string {
		if i < 0 || i >= len(tokens) {
			return " "
		}
		return tokens[i]
	}
	out := slices.Clone(tokens)
	for i, token := range tokens {
		before, after := at(i-1), at(i+1)
		switch {
		case before == "|" && (token == "tojson" || token == "trim"),
			before != "." && after == "(" && token == "range",
			token == "strftime_now":
			out[i] = w.use("_" + token)
		case token == "*":
			count := after // known only if it is a single token
			if strings.ContainsAny(after, "([{+-") || strings.ContainsAny(at(i+2), ".([|") || at(i+2) == "**" || at(i+2) == "*" {
				count = "none"
			}
			out[i] = "| " + w.use("_repeat") + "(" + count + ") *"
		case before == "[" && after == "]" && strings.ContainsAny(token[:1], `'"`):
			w.names = append(w.names, token[1:len(token)-1])
		case !namePattern.MatchString(token), slices.Contains(keywords, token), after == "(", after == "=",
			before == ".", before == "|", before == "is", before == "not" && at(i-2) == "is":
		default:
			w.names = append(w.names, token)
			if required && after != "is" {
				out[i] = w.require(token, token)
			}
		}
	}
	return strings.Join(out, " ")
}
