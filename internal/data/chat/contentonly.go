package chat

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// contentRules describe a template that prints only a reply's content, although its model reasons or
// calls tools, as SmolLM3's does. Reasoning and calls are then written into the content, as the model generates them.
type contentRules struct {
	calls      bool   // the template asks for JSON in <tool_call> tags, but never reads tool_calls
	emptyBlock string // with thinking off, it prints this before every reply; with thinking on, nothing
}

// probeContentRules must run while t.content is still zero.
func (t *Template) probeContentRules() (rules contentRules) {
	question := Message{Role: User, Content: "PROBE1"}
	if strings.Contains(t.source, callOpen) && !strings.Contains(t.source, toolCallsField) {
		prompt, _ := t.Render(Conversation{Messages: []Message{question}, Tools: probeToolList}, true) // empty after an error
		rules.calls = jsonCallStart.MatchString(prompt)
	}
	if !strings.Contains(t.source, thinkingVariable) {
		return rules
	}
	reply := Message{Role: Assistant, Content: "PROBE2"}
	for _, name := range reasoningNames {
		reply.setField(name, `"PROBE3"`)
	}
	header := func(mode Thinking) string {
		text, _ := t.Render(Conversation{Messages: []Message{question, reply}, thinking: mode}, false)
		_, text, _ = strings.Cut(text, question.Content)
		text, _, _ = strings.Cut(text, reply.Content)
		return text
	}
	block, extends := strings.CutPrefix(header(ThinkingOff), header(ThinkingOn))
	if extends && strings.Join(strings.Fields(block), "") == thinkStart+thinkEnd {
		rules.emptyBlock = block
	}
	return rules
}

// RewritesReplies reports whether c may be trained otherwise than by releases without contentRules.
func (t *Template) RewritesReplies(c Conversation) bool {
	return t.content.emptyBlock != "" || t.content.calls && slices.ContainsFunc(c.Messages, Message.callsTools)
}

// contents returns the content that the template is given for m, with thinking on and off.
func (r contentRules) contents(m Message) (on, off string, err error) {
	on, off = m.Content, m.Content
	if m.Role != Assistant {
		return on, off, nil
	}
	if r.emptyBlock != "" {
		if strings.HasPrefix(strings.TrimSpace(m.Content), thinkStart) {
			off = withoutThinkBlock(m.Content) // it would follow the template's own block
		} else if end := answerStart(m.Content); end > 0 && !strings.Contains(m.Content[:end], thinkStart) {
			on = thinkStart + "\n" + m.Content // another model's prompt opened the block
			off = withoutThinkBlock(m.Content)
		}
		if reasoning := strings.TrimSpace(gjson.Parse(m.field(reasoningField)).Str); reasoning != "" {
			_, separator, _ := strings.Cut(r.emptyBlock, thinkEnd)
			on = thinkStart + "\n" + reasoning + "\n" + thinkEnd + separator + strings.TrimLeft(off, "\n")
		}
	}
	if r.calls && m.callsTools() {
		for _, call := range gjson.Parse(m.Calls()).Array() {
			text, err := JSONText(call)
			if err != nil {
				return "", "", err
			}
			on, off = appendCall(on, text), appendCall(off, text)
		}
	}
	return on, off, nil
}

// appendCall adds a call's JSON in its tags, which begin a line.
func appendCall(content, call string) string {
	if content != "" && !strings.HasSuffix(content, "\n") {
		content += "\n"
	}
	return content + callOpen + "\n" + call + "\n" + callClose
}
