package score

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/gofsdp/gofsdp/internal/record"
)

func parseAll(texts ...string) (answers []Answer) {
	for _, text := range texts {
		answers = append(answers, Parse(text))
	}
	return answers
}

func jsonCall(name, arguments string) string {
	return fmt.Sprintf("<tool_call>\n{\"name\": %q, \"arguments\": %s}\n</tool_call>", name, arguments)
}

// xmlCall calls f with the argument a.
func xmlCall(value string) string {
	return "<tool_call>\n<function=f>\n<parameter=a>\n" + value + "\n</parameter>\n</function>\n</tool_call>"
}

var matchCases = []struct {
	want, got string
	match     bool
}{
	{`{"a":1,"b":2}`, "{\n \"b\": 2.0,\n \"\\u0061\": 10e-1\n}", true},
	{`{"a":1}`, "```json\n{\"a\": 1}\n```", true},
	{`[0, 100, -0.05]`, `[-0.0, 1E+2, -5e-2]`, true},
	{`{"a":1,"b":2}`, `{"a":7,"b":2}`, false},
	{`{"a":1}`, `{"a":1,"b":null}`, false},
	{`{"a":1}`, `{"a":1} {"a":2}`, false},
	{`{"a":1}`, `{'a':1}`, false},
	{`[1]`, `["1"]`, false},
	{`[1]`, `[true]`, false},
	{`[1]`, `[-1]`, false},
	{`[1]`, `[10]`, false},
	{`[1]`, `[1e99999999999999999999]`, false},
	{`[1,2]`, `[2,1]`, false},
	{`[]`, `{}`, false},
	{`[9007199254740993]`, `[9007199254740992]`, false},
	{"1.10", "1.1", false},
	{"Use <tool_call> tags.", "Use <tool_call> tags.", true},
	{"pears", "pears\n" + xmlCall("1"), false},
	{"pears" + xmlCall("1"), "pears", false},
	{xmlCall("1") + xmlCall("2"), "Sure.\n" + xmlCall("2") + xmlCall("1"), true},
	{xmlCall("1"), xmlCall("1") + xmlCall("1"), false},
	{xmlCall("1.10"), xmlCall("1.1"), false},
	{xmlCall(`{"x":1}`), xmlCall(`{"x": 1}`), true},
	{jsonCall("f", `{"a":1}`), jsonCall("f", `"{\"a\": 1}"`), true},
	{jsonCall("f", `{"a":1}`), jsonCall("f", `{"a":"1"}`), false},
	{jsonCall("f", `{}`), `<tool_call>{"name":"f"}</tool_call>`, true},
	{jsonCall("f", `{}`), `<tool_call>{"name":"f","args":{"a":1}}</tool_call>`, false},
	{jsonCall("f", `{"a":1}`), xmlCall("1.0"), true},
	{jsonCall("f", `{"a":"1"}`), xmlCall("1"), true},
	{jsonCall("f", `{"a":"1"}`), xmlCall("1.0"), false},
	{jsonCall("f", `{"a":true}`), xmlCall("True"), true},
	{jsonCall("f", `{"a":null}`), xmlCall("nothing"), false},
	{jsonCall("f", `{"a":["x",null]}`), xmlCall("['x', None]"), true},
	{jsonCall("f", `{"a":"  x\n"}`), xmlCall("x"), false},
	{jsonCall("f", `{"a":"</parameter></tool_call>"}`), xmlCall("</parameter></tool_call>"), true},
}

func TestMatch(t *testing.T) {
	for _, c := range matchCases {
		if a, b := Parse(c.want), Parse(c.got); Match(a, b) != c.match || Match(b, a) != c.match {
			t.Errorf("%q and %q: want match = %v", c.want, c.got, c.match)
		}
	}
}

func TestCallCounts(t *testing.T) {
	f1 := xmlCall("1")
	f2 := xmlCall("2")
	g := jsonCall("g", "{}")
	got := scoreCalls(parseAll(f1+f2, f1, f1, f1, f1, "hi", g),
		parseAll(f2, f2, g, strings.TrimSuffix(f1, callClose), "no", g, "<tool_call>{"+g))
	want := (record.CallScore{Expected: 7, Correct: 2, WrongArguments: 1, WrongName: 1, Malformed: 1, Missing: 2, Extra: 2})
	if *got != want {
		t.Errorf("got %+v, want %+v", *got, want)
	}
}

func TestJSONFieldRates(t *testing.T) {
	s := scoreJSON(
		parseAll(`{"a":{"b":1},"a.b":2,"n":null}`, `{"a":{"b":1}}`, `[{"x":1,"y":2},{"x":3}]`, `{}`, "text"),
		parseAll(`{"a":{"b":1},"a.b":3,"other":1}`, `{"a":{"b":1}`, `[{"x":1},{"x":3,"y":2}]`, `[]`, "{}"))
	if got, want := fmt.Sprint(*s), `{4 3 0.75 [{a.b 2 1 0.5} {"a.b" 1 0 0} {[].x 1 1 1} {[].y 1 0 0} {n 1 0 0}] 0 0.3333333333333333 1}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMacroF1AndConfusions(t *testing.T) {
	s := scoreLabels(parseAll("a", "a", "a", "a", "b", "b", "c"), parseAll("a", "a", "b", "b", "b", "?", "a"))
	want := (4.0/7 + 2.0/5 + 0) / 3
	if math.Abs(s.MacroF1-want) > 1e-15 || s.Unknown != 1 || fmt.Sprint(s.Confusions) != "[{a b 2} {b ? 1} {c a 1}]" {
		t.Errorf("got %+v, want a macro F1 of %v", s, want)
	}
}

func TestClassify(t *testing.T) {
	for answers, want := range map[string]Kind{
		"": Text, "a|b|c": Text, "a|a": Text, "a|a|two\nlines": Text, "a|a|one that has far too many words": Text,
		"fee|fee|pin|lost card|the transfer did not reach the other account": Labels,

		"a| a|b": Labels, "<think>x</think>a|a|b": Labels, "{}|[1]|none": JSON, "[]|[1]|['a']": Lists, "a|b|" + xmlCall("1"): Calls,
	} {
		if got := Classify(strings.Split(answers, "|"), nil); got != want {
			t.Errorf("%q: got %s, want %s", answers, got, want)
		}
	}
	if got := Classify([]string{"", "hi"}, []string{`[{"name":"f"}]`, ""}); got != Calls {
		t.Errorf("got %s for calls beside the text", got)
	}
}

func TestParseLimits(t *testing.T) {
	nested := func(n int) string { return strings.Repeat("[", n) + strings.Repeat("]", n) }
	long := `["` + strings.Repeat("x", maxBytes) + `"]`
	for i, text := range []string{
		nested(maxDepth + 1), nested(maxBytes / 2), long, xmlCall(long), jsonCall("f", `{"a":`+nested(maxDepth)+`}`),
	} {
		if kind := Parse(text).Kind(); kind != Text {
			t.Errorf("text %d is parsed as %s", i, kind)
		}
	}
	if Parse(nested(maxDepth)).Kind() != JSON {
		t.Error("JSON at the nesting limit is rejected")
	}
	if a := Parse(strings.Repeat(xmlCall("1"), 10*maxCalls)); len(a.calls) != maxCalls || a.malformed != 1 {
		t.Errorf("got %d calls and %d malformed ones", len(a.calls), a.malformed)
	}
}

func TestTablePrintQuotesControls(t *testing.T) {
	var lines []string
	Table{Title: "T", Header: []string{"a", "b"}, Rows: [][]string{{"\x1b[2J\t", "%s"}}}.Print(func(format string, args ...any) {
		lines = append(lines, fmt.Sprintf(format, args...))
	})
	if diff := cmp.Diff([]string{"T:", "  a            b", `  "\x1b[2J\t"  %s`}, lines); diff != "" {
		t.Error(diff)
	}
}

func FuzzMatch(f *testing.F) {
	for _, c := range matchCases {
		f.Add(c.want, c.got)
	}
	f.Fuzz(func(t *testing.T, expected, reply string) {
		want, got := Parse(expected), Parse(reply)
		if !Match(got, Parse(reply)) {
			t.Error("the reply does not match itself")
		}
		if want.Kind() == JSON && got.Kind() == JSON && Match(want, got) != (want.Key() == got.Key()) {
			t.Error("Key and Match disagree")
		}
		c := Summarize([]Answer{want}, []Answer{got}).Calls
		if c != nil && c.Correct+c.WrongArguments+c.WrongName+c.Malformed+c.Missing != c.Expected {
			t.Errorf("the counts do not add up: %+v", c)
		}
		if JSONLength(reply) > len(reply) {
			t.Error("the JSON is longer than the reply")
		}
	})
}

func FuzzXMLStringArgument(f *testing.F) {
	f.Add(" x\n</tool_call>\n")
	f.Fuzz(func(t *testing.T, value string) {
		want := Answer{calls: []call{{"f", map[string]any{"a": value}}}}
		if len(value) < maxBytes/2 && !strings.Contains(value, parameterClose) && !Match(want, Parse(xmlCall(value))) {
			t.Errorf("the argument %q is not read back", value)
		}
	})
}
