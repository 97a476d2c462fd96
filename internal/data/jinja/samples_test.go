package jinja

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// randomSource generates the samples of TestRandomTemplatesMatchJinja2.
type randomSource struct{ *rand.Rand }

func (g randomSource) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// pickWord picks one of the alternatives that are separated by " ; ".
func (g randomSource) pickWord(choices string) string {
	return g.pick(strings.Split(choices, " ; ")...)
}

func (g randomSource) several(most int, separator string, item func() string) string {
	var items []string
	for range g.IntN(most + 1) {
		items = append(items, item())
	}
	return strings.Join(items, separator)
}

func (g randomSource) text() string {
	if g.IntN(5) == 0 {
		return `"` + g.pick("", "007", " 12 ", "-1.50", "1e3", "1_000", "0x1f", "0b11", "٣٤", "inf", "nan", "+5", ".5", "ABC", "abc", " ") + `"`
	}
	return string(must(json.Marshal(g.several(7, "", func() string {
		return g.pick("a", "b", "a", "t", "to", "The", "it's", "B", " ", " ", " ", "  ", "\n", "\r\n", "\t", "_", "-", "(", ",", ".", "1", `"`, `\`,
			"<&>", "é", "ß", "Σ", "ΑΣ", "İ", "ǆ", "ﬁ", "ᾳ", "ŉ", "中", "😀", "\u00a0", "\x1c", "\x7f", "\b", "\u2028", "\u0301", "ª")
	}))))
}

func (g randomSource) integer() string {
	if g.IntN(8) == 0 {
		return g.pick("1234567", "-250", "150", "25", "9007199254740993", "-9223372036854775808")
	}
	return fmt.Sprint(g.IntN(13) - 4)
}

func (g randomSource) float() string {
	if g.IntN(2) == 0 {
		return g.pick("0.0", "-0.0", "0.5", "2.5", "-1.5", "2.675", "1.0", "100.0", "1e16", "1e-5", "1234567.891", "0.1", "9007199254740992.0")
	}
	return fmt.Sprintf("%.3f", g.NormFloat64()*20)
}

func (g randomSource) json(depth int) string {
	switch n := g.IntN(5 + 2*min(depth, 1)); n {
	case 5:
		return "[" + g.several(3, ", ", func() string { return g.json(depth - 1) }) + "]"
	case 6:
		return g.object(func() string { return g.json(depth - 1) })
	default:
		return []string{g.text(), g.text(), g.integer(), g.float(), g.pick("true", "false", "null")}[n]
	}
}

func (g randomSource) object(value func() string) string {
	return "{" + g.several(4, ", ", func() string { return `"` + g.pick("a", "b", "B", "n", "é", "items", "pop") + `": ` + value() }) + "}"
}

var variablePattern = regexp.MustCompile(`\b(?:s|t|n|m|x|y|ok|nil|v|w|ss|ns|xs|vs|os|d|ds)\b`)

// sample gives random values to the variables in source. Their names decide their types.
func (g randomSource) sample(source string, row bool, covers ...string) sample {
	listOf := func(item func() string) func() string {
		return func() string { return "[" + g.several(5, ", ", item) + "]" }
	}
	anything := func() string { return g.json(2) }
	makers := map[string]func() string{
		"s": g.text, "t": g.text, "n": g.integer, "m": func() string { return fmt.Sprint(g.IntN(9) - 3) }, "x": g.float, "y": g.float,
		"ok": func() string { return g.pick("true", "false") }, "nil": func() string { return "null" }, "v": anything, "w": anything,
		"ss": listOf(g.text), "ns": listOf(g.integer), "xs": listOf(g.float), "vs": listOf(anything),
		"os": listOf(func() string {
			return fmt.Sprintf(`{"a": %s, "n": %s, "b": {"c": [%s]}}`, g.text(), g.integer(), g.float())
		}),
		"d": func() string { return g.object(anything) }, "ds": func() string { return g.object(g.text) },
	}
	var members []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(variablePattern.FindAllString(source, -1)))) {
		members = append(members, `"`+name+`": `+makers[name]())
	}
	return sample{source, row, json.RawMessage("{" + strings.Join(members, ", ") + "}"), covers}
}

const (
	anyOperand = "s ; t ; n ; m ; x ; ok ; nil ; v ; w ; ss ; ns ; vs ; d ; absent ; (m, s) ; (s|safe) ; d.keys() ; d.items() ; range(m) ; (vs|select)"
	formats    = `'%s' ; '%5s|%%' ; '%-6.2s|' ; '%r' ; '%d' ; '%+05d' ; '% i' ; '%.3d' ; '%x' ; '%X' ; '%o' ; '%f' ; '%.2f' ; '%08.1F' ; '%.0f' ; ` +
		`'%e' ; '%.1E' ; '%g' ; '%.3G' ; '%-8g|' ; '%s %s' ; '%(a)s' ; 'a'`
	fields = `'{}' ; '{0}{0}' ; '{} {}' ; '{1}{0}' ; '{a}' ; '{{{}}}' ; '{!r}' ; '{!s:>6}' ; '{:7}|' ; '{:*^8}' ; '{:<05}' ; '{:05}' ; '{:.2}' ; '{:.3s}' ; ` +
		`'{:d}' ; '{:+,d}' ; '{:_}' ; '{:=+7}' ; '{:b}' ; '{:04X}' ; '{:.2f}' ; '{:,.1f}' ; '{: 09.2f}' ; '{:.1%}' ; '{:e}' ; '{:.4g}' ; '{:G}' ; '{}{0}'`
	substrings = "'a' ; 't' ; ' ' ; '' ; 'é' ; 'to' ; t"
	paths      = "'a' ; 'n' ; 'b.c.0' ; 'z' ; 0 ; none"
	booleans   = "true ; false ; ok"
)

// operandChoices gives the usual operands and receivers, by builtin or by kind.
var operandChoices = map[string]string{
	filter: "s", test: anyOperand, strMethod: "s", listMethod: "ns ; vs ; ns ; (m, 1)",
	dictMethod: "d ; ds", loopMethod: "loop", cyclerMethod: "c",

	"filter abs round": "n ; x ; x", "filter int float": "s ; s ; x ; n", "filter format": formats, "str method format": fields,
	"filter d default string tojson": anyOperand, "filter dictsort items": "ds ; d", "filter sum": "ns ; xs ; os ; os",
	"filter batch count first last length list reverse":                       "s ; vs ; d",
	"filter join map max min reject rejectattr select selectattr sort unique": "ss ; ns ; os ; os",
	"test even odd divisibleby":                                               "n ; x", "test lower upper": "s",
}

// argumentChoices gives the usual arguments, by builtin and parameter or by parameter.
var argumentChoices = map[string]string{
	"linecount": "1 ; 2 ; 3", "width": "m ; 9 ; 12", "fillchar": "'*' ; 'é'", "precision": "m ; 0 ; 2 ; none", "method": "'common' ; 'ceil' ; 'floor'",
	"by": "'key' ; 'value'", "base": "10 ; 2 ; 8 ; 16", "attribute": paths, "sort attribute": paths + " ; 'n,a'", "start": "m ; m ; none", "end": "m ; 9 ; none",
	"truncate end": "'' ; '…'", "length": "3 ; 5", "leeway": "0 ; 1 ; none", "count": "m", "maxsplit": "m", "index": "m", "num": "m", "value": "m",
	"indent": "none ; 0 ; 2 ; '\\t'", "separators": "none ; (',', ':')", "key": "'a' ; 'n'", "iterable": "ss ; s", "seq": "vs ; t ; d",
	"chars": substrings + " ; 'a \\n' ; none", "sep": substrings + " ; none",
	"sub": substrings, "old": substrings, "new": substrings, "d": substrings,
	"prefix": substrings + " ; ('a', 'b')", "suffix": substrings + " ; ('a', 'b')", "message": "'no'",
	"format": "'%d %b %Y' ; '%y-%m %-m %-d %e %j %B %a %A' ; '%H:%M:%S %I%p %F %T%z%Z %%'", "other": "none ; true ; false ; 1",

	"fill_with": anyOperand, "default": anyOperand, "default_value": anyOperand, "b": "s ; t ; m ; x ; ns", "object": anyOperand,
	"boolean": booleans, "case_sensitive": booleans, "reverse": booleans, "first": booleans, "blank": booleans, "killwords": booleans,
	"keepends": booleans, "ensure_ascii": booleans, "sort_keys": booleans,

	"format *": "n ; x ; x ; s ; v ; ok ; x, s ; a=v", "range *": "m ; m, 7 ; 9, m, -2 ; 0, 9, m", "cycle *": "1, s", "cycler *": "s, 2", "pop *": " ; v",
	"map *":    "'upper' ; 'string' ; 'replace', 'a', 'b' ; 'int', default=7 ; attribute='a' ; attribute='b.c.0' ; attribute='z', default=m",
	"select *": " ; 'odd' ; 'string' ; '>', m ; 'equalto', 'a' ; 'in', ns", "selectattr *": " ; 'defined' ; 'gt', m ; 'ne', ''",
	"reject *": " ; 'odd' ; '<=', m", "rejectattr *": " ; 'none' ; '==', m",
	"dict *": "a=v, b=1 ; d ; d, n=2 ; [(1, s), (1.0, t)]", "namespace *": "a=v ; ds", "update *": "ds ; a=v ; [('z', 1)]",
}

func (g randomSource) usually(choices string) string {
	if g.IntN(8) == 0 {
		choices = anyOperand
	}
	return g.pickWord(choices)
}

func (g randomSource) operand(b *builtin) string {
	for key, choices := range operandChoices {
		if names, ok := strings.CutPrefix(key, b.kind+" "); ok && slices.Contains(strings.Fields(names), b.name) {
			return g.usually(choices)
		}
	}
	if b.kind == loopMethod || b.kind == cyclerMethod {
		return operandChoices[b.kind]
	}
	return g.usually(operandChoices[b.kind])
}

// call returns a call of b with random arguments, and the entries that it covers.
func (g randomSource) call(b *builtin) (source string, covers []string) {
	var args []string
	covers = []string{b.kind + " " + b.name}
	byName := false
	for i, param := range b.params {
		optional := i >= len(b.params)-len(b.defaults)
		if optional && g.IntN(3) == 0 && b.positionalOnly {
			break
		} else if optional && g.IntN(3) == 0 && !b.positionalOnly {
			byName = true
			continue
		}
		choices, ok := argumentChoices[b.name+" "+param]
		if !ok {
			choices = argumentChoices[param]
		}
		arg := g.pickWord(choices)
		if g.IntN(25) == 0 {
			arg = g.pickWord("s ; m ; x ; nil ; ss ; absent")
		}
		if byName = byName || !b.positionalOnly && g.IntN(4) == 0; byName {
			arg = param + "=" + arg
		}
		args, covers = append(args, arg), append(covers, covers[0]+" "+param)
	}
	if extra := strings.TrimSpace(g.pickWord(argumentChoices[b.name+" *"])); extra != "" && b.takesArgs {
		args = append(args, extra)
	}
	list := strings.Join(args, ", ")
	switch {
	case b.kind == filter:
		return "o|" + b.name + "(" + list + ")", covers
	case b.kind == test && !namePattern.MatchString(b.name):
		return "[o]|select('" + b.name + "', " + list + ")", covers
	case b.kind == test:
		return "o is " + b.name + "(" + list + ")", covers
	case b.kind == function:
		return b.name + "(" + list + ")" + map[string]string{"cycler": ".current", "namespace": ".a", "joiner": "()"}[b.name], covers
	}
	return "o." + b.name + "(" + list + ")", covers
}

// show prints the variable r with its type.
const show = "{{ (r|list,) if r is iterable and r is not sequence else [r] }}"

func (g randomSource) builtinSamples() (samples []sample) {
	for _, kind := range slices.Sorted(maps.Keys(builtins)) {
		for _, name := range slices.Sorted(maps.Keys(builtins[kind])) {
			b := builtins[kind][name]
			for range 10 + 12*len(b.params) + 40*boolToInt(b.takesArgs) + 100*boolToInt(name == "format") {
				call, covers := g.call(b)
				source := "{% set r = " + call + " %}" + show
				if name == "range" {
					source = "{{ " + call + "|list }}"
				}
				if kind != function {
					source = "{% set o = " + g.operand(b) + " %}" + source
				}
				if kind == loopMethod || kind == cyclerMethod {
					source = "{% set c = cycler(1, 2) %}{% for i in 'abc' %}" + source + "{{ c.next() }}{% endfor %}"
				} else if mutators[name] && kind != filter {
					source += "{{ [o] if 1 }}"
				}
				for range 4 {
					samples = append(samples, g.sample(source, mutators[name] && g.IntN(8) > 0, covers...))
				}
			}
		}
	}
	return samples
}

// expression returns a random expression without parentheses around its operations.
func (g randomSource) expression(depth int, operands string) string {
	if depth == 0 {
		return g.pickWord(operands)
	}
	a, b := g.expression(depth-1, operands), g.expression(g.IntN(depth), operands)
	switch g.IntN(10) {
	case 0:
		return g.pick("-", "+", "not ") + a
	case 1:
		return a + g.pick("|abs", " is odd", " is not none", "|string")
	case 2:
		return "(" + a + " if " + b + g.pick(")", " else m)")
	}
	// Random exponents and repeat counts stay small.
	op := g.pick(slices.DeleteFunc(operators(), func(op string) bool { return op == "not" || op == "**" })...)
	return a + " " + op + " " + b + g.pick("", "", "", " ** 2")
}

// draws returns n with FULL=1, and otherwise a third of it.
func draws(n int) int {
	if testtier.IsFull() {
		return n
	}
	return n / 3
}

func (g randomSource) operatorSamples() (samples []sample) {
	add := func(times int, expression string, covers ...string) {
		for range times {
			samples = append(samples, g.sample("{% set r = "+expression+" %}"+show, false, covers...))
		}
	}
	for _, op := range operators() {
		left, right := "n ; x ; ok", "n ; y ; m"
		anything := anyOperand
		if op == "**" || op == "*" {
			right, anything = "m ; m ; 0.5 ; 1.25", "s ; m ; ok ; nil ; ss ; absent ; (m, s) ; (s|safe)"
		}
		for range draws(60) {
			if op == "not" {
				add(3, "not "+g.pickWord(anything), "operator not")
				continue
			}
			add(4, g.pickWord(left)+" "+op+" "+g.pickWord(right), "operator "+op)
			add(3, g.pickWord(anything)+" "+op+" "+g.pickWord(anything), "operator "+op)
		}
	}
	for range draws(150) {
		add(4, g.pickWord(formats)+" % "+g.pickWord("n ; x ; s ; v ; (s, x) ; d ; absent"))
		add(4, g.usually("s ; vs ; (1, 2, 3)")+"["+g.pick("", "m", "n", "nil")+":"+g.pick("", "m", "-1", "n")+g.pick("", ":", ":-1", ":m", ":2")+"]")
		add(4, g.usually("s ; vs ; d")+g.pickWord("[m] ; [n] ; [ok] ; [x] ; [s] ; [v] ; .0 ; .a ; ['a'] ; .a.b ; .items is defined ; ['items'] is string ; .pop is defined"))
	}
	for range draws(500) {
		add(3, g.expression(3, "m ; m ; 2 ; 3 ; 1.5 ; ok ; 'a'"))
	}
	return samples
}

// statements returns random nested tags that assign and print a few variables.
func (g randomSource) statements(depth int, inLoop bool) string {
	return g.several(4, "", func() string {
		name, value := g.pick("m", "p", "q"), g.pick("m", "p", "q", "1", "[p, q]", "state.k")
		body := func(inLoop bool) string { return g.statements(depth-1, inLoop) }
		switch g.IntN(5 + 9*min(depth, 1)) {
		case 0, 1:
			return "{{ " + value + " }},"
		case 2:
			return g.pick("{% set "+name+" = "+value+" %}", "{% set p, q = 2, "+value+" %}")
		case 3:
			return "{% set state.k = not state.k %}"
		case 4:
			if !inLoop {
				return "{{ f(" + g.pick("", "5", "q=6") + ") if f is defined }}"
			}
			return g.pick("{{ loop."+g.pick(slices.Sorted(maps.Keys(loopAttributes))...)+" }}", "{{ loop.last }}",
				"{% if "+value+" %}{% "+g.pick("break", "continue")+" %}{% endif %}")
		case 5, 6, 7:
			return "{% for " + name + " in " + g.pick("ns", "[0, 1, 2]") + g.pick("", "", " if "+value) + " %}" + body(true) +
				g.pick("", "{% else %}"+body(false)) + "{% endfor %}"
		case 8, 9:
			return "{% if " + value + " %}" + body(inLoop) + g.pick("", "{% elif ok %}"+body(inLoop)) +
				g.pick("", "{% else %}"+body(inLoop)) + "{% endif %}"
		case 10:
			return "{% set " + name + g.pick("", "|upper") + " %}" + body(inLoop) + "{% endset %}"
		case 11:
			return g.pick("{% filter replace(',', '; ')|trim %}"+body(inLoop)+"{% endfilter %}", "{% generation %}"+body(false)+"{% endgeneration %}")
		case 12:
			return "{% with " + name + " = " + value + " %}" + body(inLoop) + "{% endwith %}"
		}
		inner := strings.ReplaceAll(body(false), "if f is defined", "if false")
		return g.pick("{% macro f(p, q=m) %}"+inner+"{% endmacro %}", "{% call(q) twice("+value+") %}"+inner+"{% endcall %}")
	})
}

var tagPattern = regexp.MustCompile(`\{% (\w+)|loop\.(\w+)`)

func (g randomSource) statementSamples() (samples []sample) {
	for range draws(400) {
		body := g.statements(3, false)
		var covers []string
		for _, m := range tagPattern.FindAllStringSubmatch(body, -1) {
			covers = append(covers, "tag "+m[1], "attribute "+m[2])
		}
		source := "{% set state = namespace(k=ok) %}{% macro twice(a) %}{{ caller(a) }}{{ caller(7) }}{% endmacro %}" + body
		samples = append(samples, g.sample(source, false, covers...), g.sample(source, false, covers...))
	}
	return samples
}

func (g randomSource) whitespaceSamples() (samples []sample) {
	space := func() string {
		return g.several(3, "", func() string { return g.pick(" ", "\n", "\t", "\r\n", "a", "\u00a0", "{ ") })
	}
	tag := func(open, body, end string) string {
		return space() + open + g.pick("", "", "-", "+") + body + g.pick("", "", "-", map[bool]string{true: "+"}[end != "}}"]) + end + space()
	}
	for range draws(500) {
		source := g.several(3, "", func() string {
			return g.pick(tag("{{", " '}}\\u00e9\\r\\q\\101' ", "}}"), tag("{#", " {{ ", "#}"), tag("{%", " if 1 ", "%}")+tag("{%", " endif ", "%}"),
				space()+g.pick("{% raw %}", "{%- raw -%}")+space()+"{{ a }}"+tag("{%", " endraw ", "%}"))
		})
		samples = append(samples, g.sample(source, g.IntN(2) == 0))
	}
	return samples
}
