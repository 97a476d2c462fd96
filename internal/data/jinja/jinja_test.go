package jinja

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/rows"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func readRows(t testing.TB, name, content string) (all []rows.Row) {
	path := filepath.Join(t.TempDir(), name)
	must(0, os.WriteFile(path, []byte(content), 0o644))
	for row, err := range (rows.Source{Path: path}).Read(rows.Options{}) {
		all = append(all, must(row, err))
	}
	return all
}

func renderRow(source string, row rows.Row) (string, error) {
	t, err := CompileRow(source)
	if err != nil {
		return "", err
	}
	return t.RenderRow(row)
}

const exampleRow = `{"a": "x_y", "s": "to the top", "t": "it's card_fee", "n": 3, "x": 2.5, "ok": true, "nil": null, "größe": 3, "pad": "\u001c p ",` +
	`"id": 123456789012345678901234567890, "list": ["it's", "b"], "votes": [{"by": "p", "n": 2}, {"by": "q", "n": 1}],` +
	`"o": {"z": 20.0, "a": [1e-5, "<\u2028\n", true, {}]}}`

// A row must render as it did with Unicode 15, or it would move to another split.
func TestCharactersNewerThanUnicode15(t *testing.T) {
	const source = "{{ ['\U0001FAE9'] }} {{ 'ɤ' | upper }} {{ '\uA7CB' | lower }} {{ '\U00033460'.isalpha() }} {{ 'ʕ'.islower() }}"
	const want = `['\U0001fae9']` + " ɤ \uA7CB False True"
	if got, err := renderRow(source, rows.Row{}); got != want || err != nil {
		t.Errorf("got %+q, %v; want %+q", got, err, want)
	}
}

// examples holds templates and Jinja2's text for exampleRow.
var examples = [][2]string{
	{" {{ a | replace('_', ' ') }}\n", " x y\n"},
	{"{{ größe * 2 }} {{ '-' * 3 }} {{ list[-1] }} {{ s[::-2] }} {{ id }} {{ id > n }}", "6 --- b pteto 123456789012345678901234567890 True"},
	{"{{ absent | default('d') }}{% if nil %}{{ nil }}{% endif %}{{ nil or '' }}", "d"},
	{"{{ list }} {{ o.z }} {{ pad | trim }} {{ '| trim }}' }} {{ (n, 'a') }} {{ 'v' ~ o.z }}", `["it's", 'b'] 20.0 p | trim }} (3, 'a') v20.0`},
	{"{{ o | tojson }}", "{\"z\": 20.0, \"a\": [1e-05, \"<\u2028\\n\", true, {}]}"},
	{"{{ list | tojson(indent=1) }} {{ 'é' | tojson(ensure_ascii=true) }}", "[\n \"it's\",\n \"b\"\n] \"\\u00e9\""},
	{"{{ votes | sum(attribute='n') }} {{ x | round(0, 'floor') }} {{ s.find('t', 1) }} {{ '%.2f' % x }}", "3 2.0 3 2.50"},
	{"{{ -n // 2 }} {{ n ** 2 }} {{ x | round }} {{ ok == 1 }} {{ -n % 2 }} {{ 1 < n < 3 }} {{ 1.1 ** 7 }}", "-2 9 2.0 True 1 False 1.9487171000000012"},
	{"{{ t | title }} {{ t.title() }} {{ 'Straße' | upper }} {{ 'ΟΔΟΣ' | lower }}", "It's Card_fee It'S Card_Fee STRASSE οδος"},
	{"{{ s | truncate(8) }}|{{ s | truncate(7, leeway=0) }}|{{ s.split(' ', 1) }}|{{ t | wordcount }}", "to the top|to...|['to', 'the top']|3"},
	{"{{ votes | sort(attribute='n') | map(attribute='by') | map('upper') | join('+') }}", "Q+P"},
	{"{{ '{:>6.1%}|{a!r}|{:,}'.format(x, 1234567, a=a) }} {{ '%03d' | format(n) }}", "250.0%|'x_y'|1,234,567 003"},
	{"{{ '<' + t | safe }} {{ '\"' | e }}", "&lt;it's card_fee &#34;"},
	{"{% for i in range(3, 0, -1) %}\n{{ i }}\n  {% endfor -%}  .", "3\n2\n1\n."},
	{"{% if a %}{{ a }}\n {{ a }}{% endif %}{{ a -}}{{ a }} {{ a }}{{- a }}", "x_y\n x_yx_yx_y x_yx_y"},
	{"  {# c #}\n\n{{ a }} {% if a %} b\n\t{% endif %}\n{% raw %}{{ a }}{% endraw %}", "\nx_y  b\n{{ a }}"},
	{"{% macro m(x, y=n) %}<{{ x }}{{ y }}{{ varargs }}{{ kwargs }}>{% endmacro %}{{ m(a) }}{{ m(*[1, 2, 3], **{'k': 4}) }}", "<x_y3(){}><12(3,){'k': 4}>"},
	{"{% for v in votes %}{% set n = n + v.n %}{{ n }}{% endfor %}{{ n }}", "543"},
	{"{% set ns = namespace(done=false) %}{% for v in votes if not ns.done %}{% set ns.done = true %}{{ v.by }}{% endfor %}", "p"},
	{"{% set out = [] %}{% for k, v in votes[0].items() %}{% set _ = out.append(k) %}{% endfor %}{{ out }}", "['by', 'n']"},
	{"{% for v in 1, 2: %}{% if v > 1: %}a{% else: %}b{% endif %}{% endfor %}", "ba"},
	{"{% set j = joiner() %}{% for v in list %}{{ j() }}{{ loop.cycle(1, 2) }}{% endfor %}", "1, 2"},
	{"{% if nil %}{{ s | wordwrap }}{{ s.swapcase() }}{% include 'f' %}{% endif %}{{ s | urlize if nil else n }}", "3"},
}

func TestExamples(t *testing.T) {
	row := readRows(t, "a.jsonl", exampleRow)[0]
	for _, c := range append(examples, [2]string{"{{ row['größe'] }} {{ row.n }} {{ row.get('z', 1) }} {{ row | length }}", "3 3 1 13"}) {
		if got, err := renderRow(c[0], row); got != c[1] || err != nil {
			t.Errorf("%q: got %q, %v; want %q", c[0], got, err, c[1])
		}
	}
}

func TestCompileErrors(t *testing.T) {
	for source, want := range map[string]string{
		"{{ a":                        "unclosed tag",
		"\n{% if a %}":                "line 2: unclosed block; end it with {% endif %}",
		"{{ a b }}":                   `expected }}, found "b"`,
		"{% break %}":                 "outside a loop",
		"a\n{{ s | wordwrap(3) }}\nb": `line 2: the filter "wordwrap" is not supported`,
		"{{ s is escaped }}":          `the test "escaped"`,
		"{{ s.swapcase() }}":          `the method "swapcase"`,
		"{{ s | round(digits=1) }}":   `unexpected argument "digits" for the filter round(`,
		"{{ s.upper(1) }}":            "too many arguments for the str method upper()",
		"{{ s | replace('a') }}":      `missing argument "new"`,
		"{% include 'a.txt' %}":       "cannot read files",
		"{% autoescape true %}":       `the tag "autoescape"`,

		"{{ " + strings.Repeat("-", 300) + "1 }}": "nested more than",
		strings.Repeat(" ", maxSource+1):          "256 KiB",
	} {
		if _, err := CompileRow(source); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.80q: got %v, want %q", source, err, want)
		}
	}
}

func TestRenderErrors(t *testing.T) {
	row := readRows(t, "a.jsonl", exampleRow)[0]
	for _, c := range []struct {
		source, want string
		fatal        bool
	}{
		{"{{ typo | upper }}", `"typo" is missing or null; the row has ["a" "s"`, false},
		{"{{ nil }}", `"nil" is missing or null`, false},
		{"{{ o.typo }}", `"o.typo" is missing`, false},
		{"{{ a + n }}", "cannot apply + to a value of type str and a value of type int", false},
		{"{{ n / 0 }}", "division by zero", false},
		{"{{ raise_exception(a) }}", "x_y", false},
		{"{% if ok %}{{ s | wordwrap }}{% endif %}", `the filter "wordwrap"`, true},
		{"{{ list | map('urlize') | list }}", `the filter "urlize"`, true},
		{"{{ lipsum(n) }}", `the function "lipsum"`, true},
		{"{{ n ** 99 }}", "more than 64 bits", true},
		{"{{ '%c' % n }}", `the format "%c"`, true},
		{"{{ list | select }}", "add | list", true},
		{"{{ o.items }}", `["items"]`, true},
		{"{% for v in list %}{% set _ = list.pop() %}{% endfor %}", "changing a list", true},
	} {
		if _, err := renderRow(c.source, row); !strings.Contains(fmt.Sprint(err), c.want) || IsFatal(err) != c.fatal {
			t.Errorf("%q: got %v, fatal %v; want %q", c.source, err, IsFatal(err), c.want)
		}
	}
}

func TestChatTemplateCannotModifyValues(t *testing.T) {
	vars := map[string]Value{"messages": NewList([]Value{1})}
	if _, err := must(Compile("{{ messages.pop() }}")).Render(vars, nil); !IsFatal(err) || !strings.Contains(err.Error(), "pop") {
		t.Errorf("got %v", err)
	}
}

func TestCSVCells(t *testing.T) {
	table := readRows(t, "a.csv", "text,label,zip,price,flag,k\nGreat,1,007,1.50,True,10\n42,0,010,9,false,9\n")
	for expression, want := range map[string]string{
		"zip ~ ' ' ~ price":               "007 1.50|010 9",
		"'good' if label == 1 else 'bad'": "good|bad",
		"'good' if label else 'bad'":      "good|bad",
		"label == '1'":                    "True|False",
		"label + 1":                       "2|1",
		"'#' + zip + '!'":                 "#007!|#010!",
		"price * 2":                       "3.0|18",
		"price * k - label":               "14.0|81",
		"'-' * label":                     "-|",
		"-price":                          "-1.5|-9",
		"k > 9":                           "True|False",
		"k > price":                       "True|False",
		"[zip, k, price] | max":           "10|010",
		"[label, k] | sum":                "11|9",
		"['no', 'yes'][label]":            "yes|no",
		"{0: 'no', 1: 'yes'}[label]":      "yes|no",
		"{'0': 'no'}.get(label, 'other')": "other|no",
		"label in [1, 2]":                 "True|False",
		"(flag == true, not flag, flag is false)": "(True, False, False)|(False, True, True)",
		"flag | int":                            "1|0",
		"'%.1f %s' % (price, price)":            "1.5 1.50|9.0 9",
		"'{:.2f} {:>4} {}'.format(k, zip, zip)": "10.00  007 007|9.00  010 010",
		"price | round":                         "2.0|9",
		"(zip | length, zip[1:], zip | int)":    "(3, '07', 7)|(3, '10', 10)",
		"(text is number, k is even)":           "(False, True)|(True, False)",
		"text | tojson":                         `"Great"|"42"`,
		"text == label":                         "False|False",
	} {
		var got []string
		for _, row := range table {
			text, err := renderRow("{{ "+expression+" }}", row)
			got = append(got, text)
			if err != nil {
				t.Errorf("%s: %v", expression, err)
			}
		}
		if strings.Join(got, "|") != want {
			t.Errorf("%s: got %q, want %q", expression, got, want)
		}
	}
}

func TestCSVCellErrorsNameTheColumn(t *testing.T) {
	row := readRows(t, "a.csv", "a,b,word,blank\n1,1.0,N/A,\n")[0]
	for _, c := range []struct {
		expression, column string
		fatal              bool
	}{
		{"a + b", "a", true},
		{"a == b", "a", true},
		{"a is string", "a", true},
		{"'{:5}'.format(a)", "a", true},
		{"word + 1", "word", false},
		{"word * 2", "word", false},
		{"blank > 1", "blank", false},
		{"blank < a", "blank", false},
		{"['x'][word]", "word", false},
	} {
		_, err := renderRow("{{ "+c.expression+" }}", row)
		if !strings.Contains(fmt.Sprint(err), fmt.Sprintf("column %q", c.column)) || IsFatal(err) != c.fatal {
			t.Errorf("%s: got %v, fatal %v", c.expression, err, IsFatal(err))
		}
	}
}

func TestTypedColumns(t *testing.T) {
	date := &rows.Type{Kind: rows.Printed, Name: "date"}
	vars := map[string]Value{}
	for name, c := range map[string]struct {
		json string
		t    *rows.Type
	}{
		"price": {`"19.90"`, &rows.Type{Kind: rows.Decimal}},
		"day":   {`"2024-03-01"`, date},
		"days":  {`["2024-02-29"]`, &rows.Type{Kind: rows.List, Elem: date}},
		"x":     {`"-inf"`, &rows.Type{Kind: rows.Float}},
		"m":     {`{"1": "a"}`, &rows.Type{Kind: rows.Map, Key: &rows.Type{Name: "integer"}}},
	} {
		vars[name] = must(fromJSON(gjson.Parse(c.json), c.t, name, 0))
	}
	const source = "{{ price }} {{ price > 19 }} {{ price | float * 2 }} {{ price | int }} {{ '%.1f' % price }} {{ day }} {{ days[0] < day }} {{ x < 0 }} {{ m }} {{ m[1] }}"
	if got, err := must(CompileRow(source)).Render(vars, nil); got != "19.90 True 39.8 19 19.9 2024-03-01 True True {1: 'a'} a" {
		t.Errorf("got %q, %v", got, err)
	}
	for expression, column := range map[string]string{"price * 2": "price", "day.year": "day", "day == '2024-03-01'": "day", "day[:4]": "day", "days": "days"} {
		_, err := must(CompileRow("{{ "+expression+" }}")).Render(vars, nil)
		if !IsFatal(err) || !strings.Contains(err.Error(), fmt.Sprintf("column %q", column)) {
			t.Errorf("%s: got %v", expression, err)
		}
	}
}

func TestNames(t *testing.T) {
	for source, want := range map[string]string{
		"{% for v in votes %}{{ v.by ~ sep }}{% endfor %}{% set k = range(n) %}{{ k }}": "votes n sep",
		"{{ row['a b'] }}{{ row.c }}{{ row.get('d', '') }}":                             "row a b c d",
		"{{ row[key] }}":    "row key (all)",
		"{{ row.items() }}": "row (all)",
	} {
		compiled := must(CompileRow(source))
		if got := strings.Join(compiled.Names(), " ") + map[bool]string{true: " (all)"}[compiled.UsesWholeRow()]; got != want {
			t.Errorf("%s: got %q, want %q", source, got, want)
		}
	}
}

func TestCorrected(t *testing.T) {
	for body, want := range map[string]bool{
		"{{ '<s>' + m['role'] + '\\n' + m.content | trim }}":                     false,
		"{{ m.role | upper ~ ': ' ~ m.content.split('</think>')[-1].strip() }}":  false,
		"{{ loop.index0 % 2 == 0 }}{{ m.tool_calls | tojson(indent=4) }}":        false,
		"{% if m.a %}{% set c = 1 %}{% else %}{% set c = 2 %}{% endif %}{{ c }}": false,

		"{% if m.a %}{% set c = 1 %}{% endif %}{{ c }}": true,
		"{{ m.content | title }}":                       true,
		"{{ m.content.split(' ', 1) }}":                 true,
		"{{ m.content.startswith(('a', 'b')) }}":        true,
		"{{ m.parts | map('trim') | list }}":            true,
		"{{ '%s' % m.content }}":                        true,
		"{{ 'v' ~ m.score }}":                           true,
		"{{ 0 < loop.index < 2 }}":                      true,
		"{{ dict(m) }}":                                 true,
		"{{ m.keys() }}":                                true,
		"{{ (1, 2) }}":                                  true,
		"{{ m.role > 'a' }}":                            true,
		"{{ m.weight == true }}":                        true,
		"{% for k, v in m.items() if v %}{% endfor %}":  true,
		`{{ '\r\n' }}`:                                  true,
	} {
		if got := must(Compile("{% for m in messages %}" + body + "{% endfor %}")).Corrected(); got != want {
			t.Errorf("%s: got %v", body, got)
		}
	}
}

// TestManualListsBuiltins compares the table in the manual with the code's.
func TestManualListsBuiltins(t *testing.T) {
	manual := string(must(os.ReadFile("../../../docs/reference/templates.md")))
	lists := map[string][]string{
		"tag": slices.Sorted(maps.Keys(tags)), "operator": operators(), "loop attribute": slices.Sorted(maps.Keys(loopAttributes)),
	}
	for kind, byName := range builtins {
		for _, name := range slices.Sorted(maps.Keys(byName)) {
			lists[kind] = append(lists[kind], byName[name].signature)
		}
	}
	for kind, list := range lists {
		if line := fmt.Sprintf("| %ss | `%s` |\n", kind, strings.Join(list, "`, `")); !strings.Contains(manual, line) {
			t.Errorf("docs/reference/templates.md lacks the line\n%s", line)
		}
	}
}

func TestHostileTemplatesReachALimit(t *testing.T) {
	testtier.Long(t)
	const (
		big     = "{% set big = 'ab' * 9999999 %}"
		forever = "{% for i in range(99999) %}{% for j in r %}"
		end     = "{% endfor %}{% endfor %}"
		bomb    = "{% set n = namespace(v=[1], w=[1]) %}{% for i in range(60) %}{% set n.v = [n.v, n.v] %}{% set n.w = [n.w, n.w] %}{% endfor %}"
	)
	for _, source := range []string{
		"{% for i in range(9999999999) %}{% endfor %}",
		forever + end,
		"{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}",
		"{% macro m(n) %}{% if n %}{{ m(n - 1) ~ m(n - 1) }}{% endif %}{% endmacro %}{{ m(99) }}",
		"{{ 1" + strings.Repeat("|abs", 9999) + " }}",
		"{{ 'a' * 9999999999999 }}", "{{ [1] * 9999999999999 }}", "{{ 'a' | center(9999999999999) }}", "{{ '%.999999999f' % 1 }}",
		"{{ [1] | batch(9999999999999, 0) | list }}", "{{ [[1]] | tojson(indent=9999999999999) }}",
		"{% set n = namespace(s='a') %}{% for i in range(99) %}{% set n.s = n.s + n.s %}{% endfor %}",
		big + "{{ big | replace('a', big) }}", big + "{{ r | join(big) }}", big + "{{ big | list }}", big + "{{ big.split('a') }}",
		big + "{{ (big[:9999999] ~ 'c') in big }}", big + "{{ big.strip('é' * 999999 ~ 'ab') }}",
		big + forever + "{{ big | length }}" + end, big + forever + "{{ big[-9999999] }}" + end, big + forever + "{{ big }}" + end,
		bomb + "{{ n.v }}", bomb + "{{ n.v == n.w }}",
		"{% set l = [] %}{% set _ = l.append(l) %}{{ l }}",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := must(CompileRow("{% set r = range(99999) %}"+source)).Render(nil, nil)
		if !IsFatal(err) || !strings.Contains(err.Error(), "limit") {
			t.Errorf("%.200s: got %v", source, err)
		}
		runtime.ReadMemStats(&after)
		if after.TotalAlloc-before.TotalAlloc > 6*maxBytes { // growing slices leave garbage
			t.Errorf("%.200s: allocated %d MiB", source, (after.TotalAlloc-before.TotalAlloc)>>20)
		}
	}
}

// FuzzRender looks for panics, and for templates that escape the limits.
func FuzzRender(f *testing.F) {
	for _, c := range examples {
		f.Add(c[0])
	}
	for kind, byName := range builtins {
		for name := range byName {
			f.Add("{{ " + map[bool]string{true: "s|", false: "s."}[kind == filter] + name + "(n, a) }}")
		}
	}
	table := append(readRows(f, "a.jsonl", exampleRow), readRows(f, "a.csv", "a,s,n,x,ok\n,b c,3,1.50,true\n")...)
	f.Fuzz(func(t *testing.T, source string) {
		for _, row := range table {
			if text, _ := renderRow(source, row); len(text) > maxBytes {
				t.Fatalf("printed %d bytes", len(text))
			}
		}
	})
}

func BenchmarkRenderRow(b *testing.B) {
	row := readRows(b, "a.csv", "text,category\nI am still waiting on my card?,card_arrival\n")[0]
	template := must(CompileRow("{{ text }}\nIntent: {{ category | replace('_', ' ') }}"))
	for b.Loop() {
		must(template.RenderRow(row))
	}
}
