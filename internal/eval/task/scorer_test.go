package task

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

func newScorer(t *testing.T, o Options, questions ...data.Question) (*Scorer, []*data.Prompt) {
	t.Helper()
	tok, err := tokenizer.Train(func(func(string, error) bool) {}, tokenizer.Options{VocabSize: 257})
	must(t, err)
	var prompts []*data.Prompt
	for i, q := range questions {
		q.Where = fmt.Sprint("rows:", i+1)
		prompts = append(prompts, &data.Prompt{Question: q})
	}
	s, err := NewScorer(&data.Prompts{HeldOut: prompts}, tok, o)
	must(t, err)
	return s, prompts
}

func TestCopyOfNumberToConvertIsWrong(t *testing.T) {
	for _, c := range []struct{ question, answer, right, wrong string }{
		{"Simplify 92/524.", "23/131", `23/131 \frac{23}{131}`, "92/524 46/262"},
		{`Reduce $\frac{10}{20}$.`, `\frac{1}{2}`, "1/2", "10/20 0.5"},
		{"Write 3/4 as a decimal.", "0.75", "0.75 .750", "3/4"},
		{"Write 0.25 as a fraction.", "1/4", "1/4", "0.25 25/100"},
		{"Simplify 12/4.", "3", "3 3.0", "12/4"},
		{"What is 1/4 + 1/4?", "1/2", "1/2 2/4 0.5", "1/4"},
		{"Which is reduced, 2/4 or 1/2?", "1/2", "1/2 0.5", "1"},
	} {
		s, prompts := newScorer(t, Options{Marker: score.Boxed}, data.Question{UserText: c.question, Answer: c.answer})
		for replies, want := range map[string]bool{c.right: true, c.wrong: false} {
			for reply := range strings.FieldsSeq(replies) {
				if got := s.task.isRight(s.example(prompts[0]), `\boxed{`+reply+"}"); got != want {
					t.Errorf("%s %s: got %t", c.question, reply, got)
				}
			}
		}
	}
}

func TestScorer(t *testing.T) {
	lastNumber, boxed := Options{Marker: score.LastNumber}, Options{Marker: score.Boxed}
	pattern := func(text string) Options { return Options{Marker: score.Tags, Pattern: regexp.MustCompile(text)} }
	for _, c := range []struct {
		question     data.Question
		options      Options
		right, wrong string // a final … cuts the reply off
	}{
		{data.Question{Answer: "Rome"}, Options{}, " Rome\nis right…", "In Rome"},
		{data.Question{Answer: "Rome", Chat: true}, Options{}, " Rome\n", "Rome\nNo, Paris."},
		{data.Question{Answer: "Rome", Chat: true}, Options{}, "Rome", "Rome…"},
		{data.Question{Answer: "3+4\n#### 7"}, Options{}, "so\n#### 7", "7\n#### 8"},
		{data.Question{Answer: "3+4\n#### 7"}, Options{Marker: score.None}, "3+4\n#### 7", "#### 7"},
		{data.Question{Answer: "3+4\n#### 7"}, lastNumber, "It is 7.", "7 or 8"},
		{data.Question{Answer: "3+4\n#### 7"}, boxed, `\boxed{7} in 2 steps, and…`, `\boxed{\frac{1}{7}}`},
		{data.Question{Answer: "7"}, boxed, `8</think>\boxed{7}`, `\boxed{7}</think>It is 5`},
		{data.Question{Answer: "7"}, boxed, `Well. <think>8</think>\boxed{7}`, `Well. <think>\boxed{7}`},
		{data.Question{Answer: "7"}, boxed, "7", "It is 7"},
		{data.Question{Answer: "7"}, lastNumber, "7", "7…"},
		{data.Question{Answer: "x+1"}, lastNumber, `\boxed{x + 1}`, "It is 1."},
		{data.Question{Answer: "1200.0"}, lastNumber, "It costs $1,200.", "12,00"},
		{data.Question{Answer: "1200.0"}, Options{}, "1,200", "It is 1200"},
		{data.Question{Answer: "007"}, Options{}, "007", "7"},
		{data.Question{Answer: `so \boxed{14} \mathrm{~cm}`}, Options{Marker: score.Boxed}, `\boxed{14}`, `\boxed{15} \mathrm{~cm}`},
		{data.Question{Answer: "5"}, Options{Marker: score.LastNumber}, "It is 5.", "It is −5"},
		{data.Question{Answer: "5"}, pattern(`####\s*(.+)`), "#### 5", "#### Answer: 5"}, // not the marker hashes
		{data.Question{Answer: "0.5"}, pattern(`=> (.+)`), "=> 1/2", "<answer>0.5</answer>"},
		{data.Question{Prompt: "<think>\n", Answer: "7"}, lastNumber, "8</think>7", "perhaps 7"},
		{data.Question{Prompt: "<think>\n", Answer: "3+4\n#### 7"}, boxed, `8</think>\boxed{7}`, `perhaps \boxed{7}`},
		{data.Question{Answer: `["Bombay", "Mumbai"]`}, Options{}, `["Bombay","Mumbai"]`, "Mumbai"},
		{data.Question{Answer: `["Bombay", "Mumbai"]`}, Options{Aliases: true}, "Mumbai", "Delhi"},
		{data.Question{Answer: `["half", 0.5]`}, Options{Aliases: true, Marker: score.Tags}, "<answer>1/2</answer>", "<answer>2</answer>"},
		{data.Question{Answer: `{"a": 1, "b": 2}`}, Options{}, `{"b":2,"a":1}`, `{"a":1}`},
		{data.Question{ToolCalls: `[{"name":"f","arguments":{"x":1}}]`}, Options{}, `<tool_call>{"name":"f","arguments":{"x":1}}</tool_call>`, "f"},
		{data.Question{Tools: "[{}]", Answer: "I am sorry, but I can only look up prices."}, Options{}, "I cannot.", `<tool_call>{"name":"f","arguments":{}}</tool_call>`},
		{data.Question{Tools: "[{}]", Answer: "Great job!"}, Options{}, "Well done!", "[f()]"},
		{data.Question{Tools: "[{}]", Answer: "Rome"}, Options{}, "Rome", "Paris"},
		{data.Question{Tools: "[{}]", Prompt: "7</tool_response>", Answer: "It is 7."}, Options{}, "It is 7.", "It is 8."},
		{
			data.Question{Tools: "[{}]", Answer: `[{"name":"f","arguments":{"x":1}}]`},
			Options{},
			`<tool_call>{"name":"f","arguments":{"x":1}}</tool_call>`, `<tool_call>{"name":"f","arguments":{"x":2}}</tool_call>`,
		},
		{data.Question{Tools: "[{}]", Answer: `[{"name":"f","arguments":{}}]`}, Options{}, `[{"arguments": {}, "name": "f"}]`, "[]"},
		{data.Question{Tools: "[{}]", Answer: `The tool gave 3 and 4, so the sum is \boxed{7}.`}, Options{}, `\boxed{7}`, "It is 8."},
	} {
		s, prompts := newScorer(t, c.options, c.question, data.Question{})
		for _, text := range []string{c.right, c.wrong} {
			generated := decode.Reply{IDs: s.task.tok.Encode(nil, strings.TrimSuffix(text, "…")), Finish: decode.Complete}
			if strings.HasSuffix(text, "…") {
				generated.Finish = decode.Length
			}
			if *s.Correct(prompts[0], generated) != (text == c.right) || s.Correct(prompts[1], generated) != nil {
				t.Errorf("wrong verdict on %q for %+v", text, c.question)
			}
		}
	}
}

func TestSelfCheck(t *testing.T) {
	pattern := func(text string) Options { return Options{Pattern: regexp.MustCompile(text)} }
	for _, c := range []struct {
		options  Options
		question data.Question
		failure  string // empty if the check passes
	}{
		{Options{Marker: score.LastNumber}, data.Question{Answer: "3/4"}, ""},
		{Options{Marker: score.LastNumber}, data.Question{Answer: "Tuesday"}, `the reply "After 2 steps, it is Tuesday." scores 0`},
		{Options{Marker: score.Boxed}, data.Question{Answer: "0.5", Row: `{"solution": "so \\boxed{\\frac12}"}`}, ""},
		{Options{Marker: score.Boxed}, data.Question{Answer: "B", Row: `{"solution": "so \\boxed{12}"}`}, `its solution ends in "12"`},
		{Options{Marker: score.Line, Aliases: true}, data.Question{Answer: `["19", "29"]`}, ""},
		{Options{}, data.Question{Answer: strings.Repeat("Halve it. ", 30)}, "must repeat all 60 words"},
		{pattern(`Result: (\d+)`), data.Question{Answer: "12 and 12\nResult: 12\nnot 12"}, ""},
		{pattern(`Result: (\d+)`), data.Question{Answer: "12"}, ""},
		{pattern(`Result: (\d+)`), data.Question{Answer: "-5"}, `the reply "Result: -5" scores 0`},
		{pattern(`\\boxed\{([^}]*)\}`), data.Question{Answer: `\frac{1}{2}`}, "scores 0"},
		{pattern(`(?i)(?:so|thus) (\d+)\b`), data.Question{Answer: "So 12, not 13"}, ""},
		{Options{Marker: score.Boxed}, data.Question{Answer: "1, -3", Row: `{"solution": "\\boxed{1} and \\boxed{-3}"}`}, ""},
		{pattern(`\d+`), data.Question{Answer: "1/3"}, `the wrong reply "2/3" scores 1`},
		{pattern(`boxed\{(.*)\}`), data.Question{Answer: `\boxed{14} \mathrm{~cm}`}, `scores 0 against "14} \\mathrm{~cm"`},
	} {
		s, _ := newScorer(t, c.options, data.Question{Answer: "72"}, c.question)
		var warning string
		s.SelfCheck().Warn(func(format string, args ...any) { warning = fmt.Sprintf(format, args...) })
		if (warning == "") != (c.failure == "") || warning != "" && (!strings.Contains(warning, c.failure) ||
			!strings.Contains(warning, "1 of 2 rows") || !strings.Contains(warning, "rows:2: ")) {
			t.Errorf("%+v: got %q, want %q", c.question, warning, c.failure)
		}
	}
}
