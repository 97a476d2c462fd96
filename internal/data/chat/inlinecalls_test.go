package chat

import (
	"errors"
	"strings"
	"testing"
)

// agentTemplate wraps results and splits think blocks off, as Qwen's templates do. call prints the function f.
func agentTemplate(call string) *Template {
	return must(newTemplate(`{% if tools %}{{ tools | tojson }}{% endif %}{% for m in messages %}<{{ m.role }}>`+
		`{% if m.role == 'tool' %}<tool_response>{{ m.content }}</tool_response>`+
		`{% elif '</think>' in m.content %}({{ m.content.split('</think>')[0].split('<think>')[-1] | trim }}){{ m.content.split('</think>')[-1] | trim }}`+
		`{% else %}{% if m.reasoning_content %}({{ m.reasoning_content }}){% endif %}{{ m.content }}{% endif %}`+
		`{% for c in m.tool_calls or [] %}{% set f = c.function %}<tool_call>`+call+`</tool_call>{% endfor %}</s>{% endfor %}`, nil))
}

var (
	xmlAgent  = agentTemplate(`<function={{ f.name }}>{% for k, v in f.arguments | items %}<parameter={{ k }}>{{ v }}</parameter>{% endfor %}</function>`)
	jsonAgent = agentTemplate(`{"name": "{{ f.name }}", "arguments": {{ f.arguments | tojson }}}`)
)

const (
	lsCall   = `{"name": "ls", "arguments": {"dir": "src"}}`
	lsTagged = "<tool_call>\n" + lsCall + "\n</tool_call>"
	lsXML    = "<tool_call><function=ls><parameter=dir>src</parameter></function></tool_call>"
	lsPart   = `{"type": "tool_use", "id": "1", "name": "ls", "input": {"dir": "src"}}`
)

func textMessage(role, content string) string {
	return `{"role": "` + role + `", "content": ` + quote(content) + `}`
}

func partsMessage(role string, parts ...string) string {
	return `{"role": "` + role + `", "content": [` + strings.Join(parts, ",") + `]}`
}

// equivalentTraces maps a rendering by xmlAgent to rows that give it.
var equivalentTraces = map[string][]string{
	"<user>Q</s><assistant>(List.)Wait." + lsXML + "</s>": {
		chatRow(partsMessage(Assistant, `{"type": "thinking", "thinking": "List."}`) +
			"," + textMessage(Assistant, "Wait.") + "," + partsMessage(Assistant, lsPart)),
	},
	"<user>Q</s><assistant>" + lsXML + lsXML + "</s><tool><tool_response>a</tool_response></s><tool><tool_response>b</tool_response></s>": {
		chatRow(partsMessage(Assistant, lsPart, strings.Replace(lsPart, "1", "2", 1)) + "," + partsMessage(User,
			`{"type": "tool_result", "tool_use_id": "2", "content": "b"}`, `{"type": "tool_result", "tool_use_id": "1", "content": "a"}`)),
	},
	"<user>Q</s><assistant>Let`s see." + lsXML + "</s>": {
		chatRow(textMessage(Assistant, "Let`s see.\n"+lsTagged)),
	},
	"<user>Q</s><assistant>" + lsXML + "</s>": {
		chatRow(textMessage(Assistant, lsTagged)),
		chatRow(textMessage(Assistant, strings.ReplaceAll(lsTagged, `"`, "'")+"\n")),
		chatRow(textMessage(Assistant, strings.ReplaceAll(lsTagged, "\n", "\r\n"))),
		chatRow(textMessage(Assistant, `<tool_call>{"arguments": "{\"dir\": \"src\"}", "name": "ls"}</tool_call>`)),
		chatRow(`{"role": "assistant", "content": ` + quote(lsTagged) + `, "tool_calls": [` + lsCall + `]}`),
		chatRow(shareGPTCall(lsTagged)),
	},
	"<user>Q</s><assistant>(List.)" + lsXML + lsXML + "</s>": {
		chatRow(textMessage(Assistant, "<think>\nList.\n</think>\n"+lsTagged+"\n"+lsTagged)),
		chatRow(shareGPTCall("<think>\nList.\n</think>\n\n[" + lsCall + "," + lsCall + "]")),
		chatRow(shareGPTCall("<think>List.</think>"+lsTagged) + "," + shareGPTCall(lsCall)),
		chatRow(partsMessage(Assistant, `{"type": "thinking", "thinking": "List.", "signature": "x"}`, lsPart, lsPart)),
	},
	"<user>Q</s><assistant>Run `ls`." + strings.Replace(lsXML, "src", "</tool_call>", 1) + "</s>": {
		chatRow(textMessage(Assistant, "Run `ls`.\n"+strings.Replace(lsTagged, "src", "</tool_call>", 1))),
	},
	"<user>Q</s><tool><tool_response>a</tool_response></s><tool><tool_response></tool_response></s><user>And?</s>": {
		chatRow(textMessage(Tool, "<tool_response>\na\n</tool_response>\n<tool_response>\n</tool_response>\n") + "," + textMessage(User, "And?")),
		chatRow(partsMessage(User, `{"type": "tool_result", "tool_use_id": "1", "content": [{"type": "text", "text": "a"}], "is_error": false}`,
			`{"type": "tool_result", "tool_use_id": "2"}`, `{"type": "text", "text": "And?"}`)),
	},
	"[" + skyTool + "]<system>S</s><user>Q</s><assistant>A</s>": {
		chatRow(plainReply, `"system": [{"type": "text", "text": "S"}]`, `"tools": [{"name": "sky", "input_schema": {"b": 1}}]`),
	},
}

func TestAgentTracesUseTheTemplatesFormat(t *testing.T) {
	for want, forms := range equivalentTraces {
		for _, row := range forms {
			c, err := readRow(xmlAgent, row)
			if err != nil {
				t.Errorf("%s: %v", row, err)
				continue
			}
			r := must(xmlAgent.Trace(c))
			if r.Text != want || len(r.Omitted())+len(c.Ignored) > 0 || len(c.Corrections) == 0 {
				t.Errorf("%s:\ngot  %s, without %q %q, corrections %q\nwant %s", row, r.Text, r.Omitted(), c.Ignored, c.Corrections, want)
			}
		}
	}
}

func TestAgentTracesThatStayText(t *testing.T) {
	noTools := must(newTemplate(`{% for m in messages %}{{ m.content }};{% endfor %}`, nil))
	for _, c := range []struct {
		template     *Template
		row, warning string
	}{
		{jsonAgent, chatRow(textMessage(Assistant, lsTagged)), ""},
		{xmlAgent, chatRow(textMessage(Assistant, lsXML)), ""},
		{noTools, chatRow(textMessage(Assistant, lsTagged) + "," + textMessage(Tool, "<tool_response>a</tool_response>")), ""},
		{xmlAgent, chatRow(textMessage(Assistant, "Calls start with <tool_call>, as in\n```\n"+lsTagged+"\n```")), ""},
		{xmlAgent, chatRow(textMessage(Assistant, "<think>Perhaps "+lsTagged+"</think>No.")), ""},
		{xmlAgent, chatRow(textMessage(User, "<tool_response>a</tool_response>")), ""},
		{xmlAgent, chatRow(`{"role": "assistant", "content": "<tool_call>{\"name", "weight": 0}`), ""},
		{xmlAgent, chatRow(textMessage(Assistant, "Like this:\nwrite `"+lsTagged+"`")), ""},
		{xmlAgent, chatRow(textMessage(Assistant, "<tool_call>\nls(dir=1)\n</tool_call>")), "without a JSON call"},
		{jsonAgent, chatRow(textMessage(Assistant, lsTagged+" Then "+lsTagged)), ""},
		{jsonAgent, chatRow(textMessage(Assistant, lsTagged+" Then\n"+lsXML)), "continues after"},
		{jsonAgent, chatRow(textMessage(Assistant, lsXML)), "<function="},
		{xmlAgent, chatRow(textMessage(Assistant, "<functioncall> "+lsCall)), "<functioncall>"},
		{xmlAgent, chatRow(textMessage(Assistant, lsTagged+" Done.")), "continues after"},
		{xmlAgent, chatRow(textMessage(Assistant, lsTagged), `"system": "Put JSON in <tool_call> tags."`), "the system prompt asks"},
	} {
		got := must(readRow(c.template, c.row))
		warnings := strings.Join(got.Ignored, "; ")
		if len(got.Corrections) > 0 || !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
			t.Errorf("%s: corrections %q, warnings %q; want only the warning %q", c.row, got.Corrections, warnings, c.warning)
		}
	}
}

func TestMalformedAgentTraces(t *testing.T) {
	for message, want := range map[string]string{
		textMessage(Assistant, `<tool_call>\n`+lsCall+`\n</tool_call>`):               "not valid JSON",
		textMessage(Assistant, `<tool_call>{name: ls}</tool_call>`):                   "not valid JSON",
		textMessage(Assistant, `<tool_call>{"name": "ls", </tool_call>`):              "not valid JSON",
		textMessage(Assistant, "<tool_call>"+lsCall):                                  "not followed by </tool_call>",
		textMessage(Assistant, `<tool_call>{"arguments": {}}</tool_call>`):            "not a JSON object like",
		textMessage(Assistant, lsTagged+` Then <tool_call>{"name": </tool_call>`):     "not valid JSON",
		textMessage(Assistant, lsTagged+" a "+lsTagged+" b <tool_call>"+lsCall):       "not followed by </tool_call>",
		textMessage(Tool, "<tool_response>a"):                                         "does not end with </tool_response>",
		shareGPTCall("<think>List.</think>"):                                          "not a JSON object like",
		shareGPTCall("<think>List." + lsCall):                                         "not a JSON object like",
		partsMessage(Assistant, `{"type": "tool_use", "input": {}}`):                  `no "name"`,
		partsMessage(User, `{"type": "tool_result", "content": [{"type": "audio"}]}`): `"audio", which is not text`,
	} {
		for _, template := range []*Template{xmlAgent, jsonAgent} {
			_, err := readRow(template, chatRow(message))
			if err == nil || !strings.HasPrefix(err.Error(), "message 2: ") || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", message, err, want)
			}
		}
	}
}

func TestRejectedAnswerKeepsMalformedCall(t *testing.T) {
	const truncated = `<tool_call>{"name": "l`
	c := Conversation{Rejected: true, Messages: []Message{{Role: User, Content: "Q"}, {Role: Assistant, Content: truncated}}}
	if err := xmlAgent.Normalize(&c); err != nil || c.Messages[1].Content != truncated || len(c.Corrections) > 0 {
		t.Errorf("got %+v, %v; want the answer unchanged", c, err)
	}
}

func TestCallNeedsNameButNoArguments(t *testing.T) {
	c := must(readRow(jsonAgent, chatRow(textMessage(Assistant, `<tool_call>{"name": "ls"}</tool_call>`))))
	if text, err := jsonAgent.Render(c, false); !strings.Contains(text, `{"name": "ls", "arguments": {}}`) {
		t.Errorf("without arguments: got %s, %v", text, err)
	}
	if _, err := readRow(jsonAgent, chatRow(shareGPTCall(`{"arguments": {}}`))); !errors.Is(err, errCall) {
		t.Errorf("without a name: got %v, want %v", err, errCall)
	}
}

func TestErrorUsesMessageNumberBeforeConversion(t *testing.T) {
	const result = `{"type": "tool_result", "content": "a"}`
	row := chatRow(partsMessage(User, result, result)+","+textMessage(Assistant, `<tool_call>{"na`), `"system": "S"`)
	if _, err := readRow(xmlAgent, row); err == nil || !strings.HasPrefix(err.Error(), "message 3: ") {
		t.Errorf("got %v, want an error in message 3", err)
	}
}

func TestToolsInSystemPromptAreListedOnce(t *testing.T) {
	for system, dropped := range map[string]bool{
		"<tools>[" + skyTool + "]</tools> Use <tool_call> tags.": true,
		"<tools>[{'name': 'sky'}]</tools> Use <tool_call> tags.": true,
		"<tools>[{'name': 'sea'}]</tools> Use <tool_call> tags.": false,
		"Call 'sky' in <tool_call> tags.":                        false,
	} {
		c := must(readRow(jsonAgent, chatRow(plainReply, `"system": `+quote(system), `"tools": [`+skyTool+`]`)))
		if (c.Tools == "") != dropped || (len(c.Ignored) > 0) != dropped {
			t.Errorf("%s: tools %q, warnings %q; want dropped = %t", system, c.Tools, c.Ignored, dropped)
		}
	}
}
