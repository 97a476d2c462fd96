package jinja

import (
	"fmt"
	"strings"
	"testing"
)

const testRow = `{"a": "x_y", "two words": 2, "größe": 3, "nil": null, "list": ["it's", "b"], "o": {"z": 20.0, "a": [1e-5, "<\u2028\n", true, {}]}, "pad": "\u001c p "}`

func renderRow(source string) (string, error) {
	t, err := CompileRow(source)
	if err != nil {
		return "", err
	}
	return t.RenderRow(testRow)
}

func TestRenderRow(t *testing.T) {
	for _, c := range [][2]string{
		{" {{ a | replace('_', ' ') }}\n", " x y\n"},
		{"{{ row['two words'] * 2 }} {{ row['größe'] }} {{ '-' * 3 }} {{ list[-1] }}", "4 3 --- b"},
		{"{{ absent | default('d') }}{% if nil %}{{ nil }}{% endif %}", "d"},
		{"{{ list }} {{ o.z }} {{ pad | trim }} {{ '| trim }}' }}", `["it's", 'b'] 20.0 p | trim }}`},
		{"{{ o | tojson }}", "{\"z\": 20.0, \"a\": [1e-05, \"<\u2028\\n\", true, {}]}"},
		{"{{ list | tojson(indent=1) }}", "[\n \"it's\",\n \"b\"\n]"},
		{"{% for i in range(3, 0, -1) %}\n{{ i }}\n  {% endfor -%}  .", "3\n2\n1\n."},
		// Whitespace control affects only the text next to a tag.
		{"{% if a %}{{ a }}\n {{ a }}{% endif %}{{ a -}}{{ a }} {{ a }}{{- a }}", "x_y\n x_yx_yx_y x_yx_y"},
		{"  {# c #}\n\n{{ a }} {% if a %} b\n\t{% endif %}\n", "\nx_y  b\n"},
		{"{% macro m(x) %}<{{ x }}>{% endmacro %}{% set y = m(a) %}{{ y }}", "<x_y>"},
	} {
		if got, err := renderRow(c[0]); got != c[1] || err != nil {
			t.Errorf("%q: got %q, %v; want %q", c[0], got, err, c[1])
		}
	}
}

func TestRenderErrors(t *testing.T) {
	limit := ErrLimit.Error()
	for _, c := range [][2]string{
		{"{{ typo | upper }}", `"typo" is missing or null; the row has ["a" "two words"`},
		{"{{ nil }}", `"nil" is missing or null`},
		{"{{ o.typo }}", `"o.typo" is missing`},
		{"{{ a", "unclosed"},
		{"{{ range(a) }}", "invalid operation"},
		{"{% for i in range(9999999999) %}{% endfor %}", limit},
		{"{% set r = range(990000)[:200] %}{% for i in r %}{% for j in r %}{% endfor %}{% endfor %}", limit},
		{"{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}", limit},
		{"{{ a * 99999999999 }}", limit},
		{"{% set n = namespace(s=a) %}{% for i in range(99) %}{% set n.s = n.s + n.s %}{% endfor %}", limit},
	} {
		if _, err := renderRow(c[0]); !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("%.80q: got %v, want %q", c[0], err, c[1])
		}
	}
}
