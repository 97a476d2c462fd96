package jinja

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	engine "github.com/ardanlabs/jinja"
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
	strict bool     // printing a missing value is an error
	hooks  []string // used by the rewritten source
	names  []string
	texts  []Value // between the tags
	depth  int     // of open loops and blocks that capture output
}

// rewrite returns a source that consists of tags only. It applies whitespace
// control itself, because the engine's reaches across neighboring tags.
func (w *rewriter) rewrite(source string) string {
	var out strings.Builder
	previous, end := "", 0
	for _, at := range tagPattern.FindAllStringIndex(source, -1) {
		tag := source[at[0]:at[1]]
		out.WriteString(w.text(previous, source[end:at[0]], tag))
		previous, end = tag, at[1]
		body := strings.TrimSuffix(strings.TrimPrefix(tag[2:len(tag)-2], "-"), "-")
		switch tokens := tokenPattern.FindAllString(body, -1); tag[1] {
		case '{':
			out.WriteString("{{ " + w.output(tokens) + " }}")
		case '%':
			out.WriteString(w.statement(tokens))
		}
	}
	return out.String() + w.text(previous, source[end:], "")
}

// text rewrites the text between two tags, with Jinja's trim_blocks and lstrip_blocks.
func (w *rewriter) text(before, text, after string) string {
	isBlock := func(tag string) bool { return tag != "" && tag[1] != '{' }
	line := strings.LastIndexByte(text, '\n') + 1
	if after != "" && after[2] == '-' {
		text = strings.TrimRightFunc(text, unicode.IsSpace)
	} else if isBlock(after) && (line > 0 || before == "") && strings.TrimSpace(text[line:]) == "" {
		text = text[:line]
	}
	if before != "" && before[len(before)-3] == '-' {
		text = strings.TrimLeftFunc(text, unicode.IsSpace)
	} else if isBlock(before) {
		text = strings.TrimPrefix(text, "\n")
	}
	if text == "" {
		return ""
	}
	w.texts = append(w.texts, engine.NewString(text))
	return fmt.Sprintf("{{ %s(%d) }}", w.use("_text"), len(w.texts)-1)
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

// statement rewrites a {% %} tag.
func (w *rewriter) statement(tokens []string) string {
	if i := slices.Index(tokens, "="); tokens[0] == "set" && i > 0 {
		return fmt.Sprintf("{%% set %s = %s((%s)) %%}", strings.Join(tokens[1:i], ""), w.use("_assign"), w.expression(tokens[i+1:], false))
	}
	text := "{% " + tokens[0] + " " + w.expression(tokens[1:], false) + " %}"
	thenCall := func(hook, argument string) string {
		return text + "{{ " + w.use(hook) + "(" + argument + ") }}"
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
