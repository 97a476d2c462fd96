package chat

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tidwall/gjson"
)

// toolTemplate prints tools and calls with tojson, and the reasoning of the last turn.
const toolTemplate = `{% if brief %}[brief]{% endif %}{% if tools %}{{ tools | tojson }}{% endif %}{% for m in messages %}<{{ m.role }}>` +
	`{% if loop.last and m.reasoning_content %}({{ m.reasoning_content }}){% endif %}{{ m.content }}` +
	`{% for c in m.tool_calls or [] %}[{{ c.function.name }} {{ c.function.arguments | tojson }}]{% endfor %}</s>{% endfor %}`

// readRow normalizes a row given as JSON.
func readRow(t *Template, row string) (Conversation, error) {
	var all Columns
	for key, value := range gjson.Parse(row).ForEach {
		all = append(all, Column{key.Str, value})
	}
	c, err := FromColumns(all, "messages")
	if err == nil {
		err = t.Normalize(&c)
	}
	return c, err
}

// chatRow returns a row with a question, the given messages and further columns.
func chatRow(messages string, columns ...string) string {
	return `{"messages": [{"role": "user", "content": "Q"}, ` + messages + "]" + strings.Join(append([]string{""}, columns...), ", ") + "}"
}

const (
	skyCall     = `{"name": "sky", "arguments": {"z": "Oslo", "a": null}}`
	skyText     = `[sky {"z": "Oslo", "a": null}]`
	skyTool     = `{"type": "function", "function": {"name": "sky", "parameters": {"b": 1}}}`
	bareSkyTool = `{"name": "sky", "parameters": {"b": 1}}`
	plainReply  = `{"role": "assistant", "content": "A"}`
)

var (
	skyArguments = quote(`{"z":"Oslo","a":null}`)
	skyString    = `{"name": "sky", "arguments": ` + skyArguments + `}`
)

func callMessage(calls string) string {
	return `{"role": "assistant", "content": null, "tool_calls": ` + calls + `}`
}

func shareGPTCall(value string) string {
	return `{"from": "function_call", "value": ` + quote(value) + `}`
}

// equivalentRows maps a rendering to rows that give it. The first is in the normal form.
var equivalentRows = map[string][]string{
	"<user>Q</s><assistant>" + skyText + "</s>": {
		chatRow(callMessage(`[{"id": "c1", "type": "function", "function": ` + skyCall + `}]`)),
		chatRow(callMessage(`[{"function": ` + skyString + `}]`)),
		chatRow(callMessage(`[{"function": {"name": "sky", "arguments": ` + quote(skyArguments) + `}}]`)),
		chatRow(callMessage(`[{"function": ` + quote(skyCall) + `}]`)),
		chatRow(callMessage(`[` + skyString + `]`)),
		chatRow(callMessage(`[` + quote(skyCall) + `]`)),
		chatRow(callMessage(quote(`[` + skyCall + `]`))),
		chatRow(callMessage(skyCall)),
		chatRow(callMessage(`[` + strings.Replace(skyCall, "arguments", "args", 1) + `]`)),
		chatRow(`{"role": "assistant", "content": null, "function_call": ` + skyString + `}`),
		chatRow(`{"role": "assistant", "content": [{"type": "tool_use", "name": "sky", "input": {"z": "Oslo", "a": null}}]}`),
		chatRow(shareGPTCall(skyCall)),
		chatRow(shareGPTCall(skyString)),
		chatRow(`{"role": "tool_call", "content": ` + quote(skyCall) + `}`),
	},
	"<user>Q</s><assistant>" + skyText + skyText + "</s>": {
		chatRow(callMessage(`[{"function": ` + skyCall + `}, {"function": ` + skyCall + `}]`)),
		chatRow(shareGPTCall("[" + skyCall + "," + skyString + "]")),
		chatRow(shareGPTCall(skyCall) + "," + shareGPTCall(skyCall)),
	},
	"<user>Q</s><assistant>A" + skyText + "</s>": {
		chatRow(`{"role": "assistant", "content": "A", "tool_calls": [{"function": ` + skyCall + `}]}`),
		chatRow(plainReply + "," + shareGPTCall(skyCall)),
	},
	"[" + skyTool + "]<user>Q</s><assistant>A</s>": {
		chatRow(plainReply, `"tools": [`+skyTool+`]`),
		chatRow(plainReply, `"tools": [`+quote(skyTool)+`]`),
		chatRow(plainReply, `"tools": `+quote("["+bareSkyTool+"]")),
		chatRow(plainReply, `"tools": `+skyTool),
		chatRow(plainReply, `"Tools": [`+skyTool+`]`),
		chatRow(plainReply, `"functions": [`+bareSkyTool+`]`),
		chatRow(plainReply, `"tools": [{"type": "function", "name": "sky", "parameters": "{\"b\": 1}"}]`),
		chatRow(plainReply, `"chat_template_kwargs": {"tools": [`+skyTool+`]}`),
	},
	"<user>Q</s><assistant>(R)A</s>": {
		chatRow(`{"role": "assistant", "content": "A", "reasoning_content": "R"}`),
		chatRow(`{"role": "assistant", "content": "A", "reasoning": "R"}`),
		chatRow(`{"role": "assistant", "content": "A", "reasoning_content": "", "thinking": "R"}`),
		chatRow(`{"role": "assistant", "content": [{"type": "thinking", "thinking": "R"}, {"type": "text", "value": "A"}]}`),
		chatRow(`{"role": "assistant", "content": [{"text": "R", "thought": true}, {"text": "A"}]}`),
	},
	"<user>Q</s><assistant>A</s>": {
		chatRow(`{"role": "assistant", "content": "A", "tool_calls": [], "loss_weight": 1.0}`, `"chat_template_kwargs": {"brief": false}`),
		chatRow(`{"role": "assistant", "content": "A</s>\n"}`),
		chatRow(`{"role": "assistant", "content": "A<|endoftext|>"}`),
	},
	"<user>Q</s><assistant>[now {}]</s>": {
		chatRow(callMessage(`[{"function": {"name": "now", "arguments": {}}}]`)),
		chatRow(callMessage(`[{"function": {"name": "now", "arguments": "null"}}]`)),
	},
	"[brief]<user>Q</s><assistant>A</s>": {chatRow(plainReply, `"chat_template_kwargs": `+quote(`{"brief": true}`))},
}

func TestNormalizeEquivalentForms(t *testing.T) {
	template := must(newTemplate(toolTemplate, nil))
	for want, forms := range equivalentRows {
		for i, row := range forms {
			c, err := readRow(template, row)
			if err != nil {
				t.Errorf("%s: %v", row, err)
				continue
			}
			r := must(template.Trace(c))
			if r.Text != want || len(r.Omitted())+len(c.Ignored) > 0 {
				t.Errorf("%s:\ngot  %s, without %q %q\nwant %s", row, r.Text, r.Omitted(), c.Ignored, want)
			}
			if i == 0 && len(c.Corrections) > 0 {
				t.Errorf("%s: corrected: %q", row, c.Corrections)
			}
		}
	}
}

func TestNormalizeKeepsFormsThatTheTemplatePrints(t *testing.T) {
	template := must(newTemplate(`{% for m in messages %}{{ m.thinking or '' }}{{ m.content }}{% for c in (m.tool_calls or [])[:1] %}{% set f = c.function or c %}`+
		`{{ f.name }}{% if f.arguments is string %}{{ f.arguments }}{% else %}{{ f.arguments | tojson }}{% endif %}{% endfor %};{% endfor %}`, nil))
	for _, row := range []string{
		chatRow(callMessage(`[` + skyString + `]`)),
		chatRow(shareGPTCall(skyCall) + "," + shareGPTCall(skyCall)),
		chatRow(`{"role": "assistant", "content": "A", "thinking": "R"}`),
	} {
		if c := must(readRow(template, row)); len(c.Corrections) > 0 {
			t.Errorf("%s: corrected: %q", row, c.Corrections)
		}
	}
	c := must(readRow(template, chatRow(`{"role": "assistant", "content": "A", "reasoning_content": "R"}`)))
	if got := must(template.Render(c, false)); got != "Q;RA;" {
		t.Errorf("got %q", got)
	}
}

func TestLossFlags(t *testing.T) {
	template := must(newTemplate(toolTemplate, nil))
	for field, want := range map[string]struct{ masked, named bool }{
		`"weight": 0`: {masked: true}, `"loss_weight": 0.0`: {masked: true}, `"train": false`: {masked: true}, `"masked": true`: {masked: true},
		`"loss": true`: {}, `"masked": false`: {}, `"id": 0`: {},
		`"weight": 0.5`: {named: true}, `"loss_weight": 2`: {named: true}, `"skipLoss": true`: {named: true},
		`"correct": false`: {named: true}, `"isWrong": 1`: {named: true}, `"correct": true`: {},
	} {
		c := must(readRow(template, chatRow(`{"role": "assistant", "content": "A", `+field+`}`)))
		if c.Messages[1].NoLoss != want.masked || (len(c.Ignored) > 0) != want.named {
			t.Errorf("%s: masked %v, ignored %q", field, c.Messages[1].NoLoss, c.Ignored)
		}
	}
}

func TestOmitted(t *testing.T) {
	const (
		dropsRoles   = `{% for m in messages %}{% if m.role in ['user', 'assistant'] %}{{ m.content.split('</think>')[-1] | upper }};{% endif %}{% endfor %}`
		namesOnly    = `{% for t in tools or [] %}{{ t.function.name }}{% endfor %}{% for m in messages %}{{ m.content }}{% for c in m.tool_calls or [] %}{{ c.function.name }}{% endfor %};{% endfor %}`
		thought      = `{"role": "assistant", "content": "42", "reasoning_content": "42"`
		secondAnswer = `, {"role": "user", "content": "Q"}, ` + thought + "}"
	)
	for _, c := range [][3]string{
		{toolTemplate, chatRow(thought + "}" + secondAnswer), `"reasoning_content" of assistant messages`},
		{toolTemplate, chatRow(thought + `, "weight": 0}` + secondAnswer), ""},
		{toolTemplate, chatRow(`{"role": "assistant", "content": "A", "plan": ["first look"]}`), `"plan" of assistant messages`},
		{toolTemplate, chatRow(`{"role": "assistant", "content": "A", "id": "m7", "created_at": "May"}, {"role": "tool", "content": "1", "name": "f", "tool_call_id": "c"}`), ""},
		{toolTemplate, chatRow(`{"role": "user", "content": "And?", "image_url": "cat.png"}, ` + plainReply), `"image_url" of user messages`},
		{toolTemplate, chatRow(`{"role": "system", "content": "S", "tools": [` + bareSkyTool + `]}, ` + plainReply), `"tools" of system messages`},
		{dropsRoles, chatRow(plainReply, `"tools": [`+skyTool+`]`), `"tools"`},
		{dropsRoles, chatRow(plainReply, `"system": "Be brief."`), "the content of system messages"},
		{dropsRoles, chatRow(`{"role": "tool", "content": "22"}, {"role": "assistant", "content": "It is 22."}`), "the content of tool messages"},
		{dropsRoles, chatRow(`{"role": "assistant", "content": "<think>hm</think>Yes"}`), "the reasoning (<think>) in assistant messages"},
		{dropsRoles, chatRow(`{"role": "assistant", "content": "<think></think>Yes, été."}`), ""},
		{namesOnly, chatRow(shareGPTCall(skyCall)), `"tool_calls" of assistant messages`},
		{namesOnly, chatRow(plainReply, `"tools": [{"name": "sky", "description": "Looks up."}]`), `details of "tools"`},
	} {
		template := must(newTemplate(c[0], nil))
		if got := strings.Join(must(template.Trace(must(readRow(template, c[1])))).Omitted(), "; "); got != c[2] {
			t.Errorf("%s: got %q, want %q", c[1], got, c[2])
		}
	}
}

// FuzzNormalize checks that any row gives an error or valid JSON, and that the
// normal form is stable.
func FuzzNormalize(f *testing.F) {
	for _, forms := range equivalentRows {
		for _, row := range forms {
			f.Add(row)
		}
	}
	for _, forms := range equivalentTraces {
		for _, row := range forms {
			f.Add(row)
		}
	}
	template := must(newTemplate(toolTemplate, nil))
	f.Fuzz(func(t *testing.T, row string) {
		if !json.Valid([]byte(row)) || !utf8.ValidString(row) {
			t.Skip()
		}
		c, err := readRow(template, row)
		if err != nil {
			return
		}
		fields := slices.Clone(c.Variables)
		again := Conversation{Tools: c.Tools}
		for _, m := range c.Messages {
			fields, m.Extra = append(fields, m.Extra...), slices.Clone(m.Extra)
			again.Messages = append(again.Messages, m)
		}
		for _, field := range fields {
			if !json.Valid([]byte(field.JSON)) {
				t.Fatalf("%s is not JSON: %s", field.Name, field.JSON)
			}
		}
		if c.Tools != "" && !json.Valid([]byte(c.Tools)) {
			t.Fatalf("the tools are not JSON: %s", c.Tools)
		}
		if r, err := template.Trace(c); err == nil {
			r.Omitted()
		}
		if err := template.Normalize(&again); err != nil || again.Tools != c.Tools || !reflect.DeepEqual(again.Messages, c.Messages) {
			t.Fatalf("normalizing again gives %+v, %v; want %+v", again, err, c)
		}
	})
}
