package chat

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"
)

const (
	callsCorrection     = "tool calls are normalized"
	toolsCorrection     = "tool definitions are normalized"
	reasoningCorrection = "reasoning is read under its other names"
	variablesCorrection = "chat_template_kwargs are passed to the chat template"
	endTokenCorrection  = "a reply that has its end token gets no second one"
)

// reasoningNames are the usual names of a message's reasoning.
var reasoningNames = []string{reasoningField, "reasoning", "thinking", "thought", "thoughts", "think", "reasoning_text", "chain_of_thought", "cot"}

// dialect lists the forms that a template prints correctly. A row in such a form
// is passed on unchanged, so that its text equals that of transformers.
type dialect struct {
	reasoning       []string // the reasoningNames that it prints
	stringArguments bool     // arguments as JSON in a string
	bareCalls       bool     // calls without the "function" level
	bareTools       bool     // tools only without that level
	emptyCalls      bool     // "tool_calls": [] as no calls
	legacyCalls     bool     // function_call
	parallelCalls   bool     // several calls in a message
	textWithCalls   bool     // content and calls in a message
	printedCall     string   // a conversation with one call; empty if calls are not printed
	jsonCalls       bool     // calls as JSON in <tool_call> tags
	wrapsResults    bool     // results in <tool_response> tags
	endTokens       []string // that a reply's content must not end with
	thinking        thinkingDialect
}

// probeDialect renders known conversations to learn what the template prints.
func (t *Template) probeDialect() (d dialect) {
	const marker, function = "probe_marker", `{"name":"probe_marker","description":"d","parameters":{"type":"object","properties":{}}}`
	render := func(tools, content string, extra ...Field) string {
		text, _ := t.Render(Conversation{
			Tools:    tools,
			Messages: []Message{{Role: User, Content: "Q"}, {Role: Assistant, Content: content, Extra: extra}},
		}, false)
		return text
	}
	prints := func(text string) bool { return strings.Contains(text, marker) }
	calls := func(calls ...string) Field { return Field{toolCallsField, "[" + strings.Join(calls, ",") + "]"} }
	for _, name := range reasoningNames {
		if prints(render("", "A", Field{name, quote(marker)})) {
			d.reasoning = append(d.reasoning, name)
		}
	}
	d.thinking = t.probeThinking()
	const arguments, bare = `{"a":  "b"}`, `{"name":"probe_marker","arguments":{"a":"b"}}`
	d.stringArguments = strings.Contains(render("", "", calls(wrapFunction(`{"name":"f","arguments":`+quote(arguments)+`}`))), arguments)
	d.bareCalls = prints(render("", "", calls(bare)))
	d.bareTools = prints(render("["+function+"]", "A")) && !prints(render("["+wrapFunction(function)+"]", "A"))
	d.emptyCalls = render("", "A", calls()) == render("", "A")
	d.legacyCalls = prints(render("", "", Field{legacyCallField, bare}))
	call := wrapFunction(bare)
	if d.stringArguments {
		call = wrapFunction(`{"name":"probe_marker","arguments":"{}"}`)
	}
	d.parallelCalls = strings.Count(render("", "", calls(call, call)), marker) > strings.Count(render("", "", calls(call)), marker)
	d.textWithCalls = strings.Contains(render("", "probe_text", calls(call)), "probe_text")
	if text := render("", "", calls(call)); prints(text) {
		d.printedCall, d.jsonCalls = text, jsonCallStart.MatchString(text)
	}
	answered, _ := t.Render(Conversation{
		Messages: []Message{{Role: User, Content: "Q"}, {Role: Assistant, Extra: []Field{calls(call)}}, {Role: Tool, Content: "R"}},
	}, false)
	d.wrapsResults = strings.Contains(answered, resultOpen)
	if ending, _ := t.ReplyEnding(); strings.HasPrefix(ending, "<") {
		d.endTokens = []string{"<|endoftext|>", ending} // files for completion models end their answers with the first
		if eos := t.special["eos_token"]; eos != "" {
			d.endTokens = append(d.endTokens, eos)
		}
	}
	return d
}

// Normalize brings a conversation's tool calls, tools and reasoning into the
// form that the template prints, and drops the variables that it does not know.
func (t *Template) Normalize(c *Conversation) error {
	d := t.dialect()
	c.MergePrefill()
	for i := range c.Messages {
		if m := &c.Messages[i]; m.Role == Assistant {
			d.trimEndToken(c, m)
			d.renameReasoning(c, m)
			isAnswer := c.Expected && i == len(c.Messages)-1
			err := d.readCalls(c, m, isAnswer)
			d.splitReasoning(c, m)
			if err = cmp.Or(err, d.normalizeCalls(c, m)); err != nil && isAnswer {
				return fmt.Errorf("the expected answer: %w", err)
			} else if err != nil {
				return fmt.Errorf("message %d: %w", c.messageNumber(i), err)
			}
		}
	}
	if err := d.unwrapResults(c); err != nil {
		return err
	}
	d.mergeReasoning(c)
	d.mergeCalls(c)
	d.dropRepeatedTools(c)
	c.dropToolOptions()
	if c.Tools != "" && !areNormalTools(c.Tools) {
		if tools, _ := mapList(c.Tools, d.normalizeTool); tools != c.Tools {
			c.Tools = tools
			c.correct(toolsCorrection)
		}
	}
	c.Variables = slices.DeleteFunc(c.Variables, func(f Field) bool {
		known := slices.Contains(t.compiled.Names(), f.Name) && !slices.Contains([]string{"messages", "tools", "add_generation_prompt"}, f.Name)
		if !known && !IsEmpty(gjson.Parse(f.JSON)) {
			c.ignore(`%.40q in column "chat_template_kwargs", which the chat template does not take`, f.Name)
		}
		return !known
	})
	return nil
}

// UsesVariables reports whether a conversation's variables change its text for
// training, and if so records that as a correction.
func (t *Template) UsesVariables(c *Conversation) bool {
	if len(c.Variables) == 0 {
		return false
	}
	with, _ := t.Render(*c, false)
	without, _ := t.Render(Conversation{Messages: c.Messages, Tools: c.Tools, thinking: c.thinking}, false)
	if with != without {
		c.correct(variablesCorrection)
	}
	return with != without
}

func (d dialect) trimEndToken(c *Conversation, m *Message) {
	for _, token := range d.endTokens {
		if content, ok := strings.CutSuffix(strings.TrimRightFunc(m.Content, unicode.IsSpace), token); ok {
			m.Content = content
			c.correct(endTokenCorrection)
		}
	}
}

func (d dialect) renameReasoning(c *Conversation, m *Message) {
	present := func(name string) bool { return gjson.Parse(m.field(name)).Str != "" }
	if len(m.Extra) == 0 || len(d.reasoning) == 0 || slices.ContainsFunc(d.reasoning, present) {
		return
	}
	if i := slices.IndexFunc(reasoningNames, present); i >= 0 {
		m.setField(d.reasoning[0], m.field(reasoningNames[i]))
		m.deleteField(reasoningNames[i])
		c.correct(reasoningCorrection)
	}
}

func (d dialect) normalizeCalls(c *Conversation, m *Message) error {
	if len(m.Extra) == 0 {
		return nil
	}
	written := m.field(toolCallsField)
	if legacy := gjson.Parse(m.field(legacyCallField)); !IsEmpty(legacy) && !d.legacyCalls && !m.callsTools() {
		m.deleteField(legacyCallField)
		if err := m.addCalls(legacy); err != nil {
			return err
		}
	}
	if m.callsTools() {
		calls, err := mapList(m.field(toolCallsField), d.normalizeCall)
		unnamed := func(call gjson.Result) bool { return callName(call) == "" }
		if d.jsonCalls && !m.NoLoss && !c.Rejected && slices.ContainsFunc(gjson.Parse(calls).Array(), unnamed) {
			err = errCall // the template would print an empty name
		}
		if err != nil {
			c.correct(callsCorrection)
			return err
		}
		m.setField(toolCallsField, calls)
	}
	if left := m.field(toolCallsField); !m.callsTools() && (!d.emptyCalls || left != `""` && !gjson.Parse(left).IsArray()) {
		m.deleteField(toolCallsField)
	}
	if m.field(toolCallsField) != written {
		c.correct(callsCorrection)
	}
	return nil
}

// mergeReasoning moves a message that is only reasoning into the reply after it. Logs with one
// message per content part would otherwise teach the model to stop without an answer.
func (d dialect) mergeReasoning(c *Conversation) {
	name, merged := cmp.Or(cmp.Or(d.reasoning...), reasoningField), c.Messages[:0]
	for i, m := range c.Messages {
		// An item of the Responses API is never a turn of its own, even if the template prints no reasoning.
		mayMove := len(d.reasoning) > 0 || m.field("type") == `"reasoning"`
		if mayMove && m.Role == Assistant && m.Content == "" && !m.callsTools() &&
			gjson.Parse(m.field(name)).Str != "" && i+1 < len(c.Messages) {
			next := &c.Messages[i+1]
			if next.Role == Assistant && next.NoLoss == m.NoLoss && next.Content != "" && !next.HasReasoning() && m.HasReasoning() {
				next.setField(name, m.field(name))
				c.correct("reasoning and the reply after it are one turn")
				continue
			}
		}
		merged = append(merged, m)
	}
	c.Messages = merged
}

// mergeCalls moves a message that is only a call into the assistant message
// before it. As two turns they would teach the model to stop before the call.
func (d dialect) mergeCalls(c *Conversation) {
	merged := c.Messages[:0]
	for rest := c.Messages; len(rest) > 0; {
		m, n := rest[0], 1
		hasCalls := m.Role == Assistant && m.callsTools()
		var calls []string
		for ; m.Role == Assistant && n < len(rest) && rest[n].onlyCalls() && rest[n].NoLoss == m.NoLoss; n++ {
			if hasCalls && !d.parallelCalls || !hasCalls && !d.textWithCalls {
				break
			}
			hasCalls, calls = true, append(calls, listBody(rest[n].field(toolCallsField)))
		}
		if n > 1 {
			if m.callsTools() {
				calls = slices.Insert(calls, 0, listBody(m.field(toolCallsField)))
			}
			m.setField(toolCallsField, "["+strings.Join(calls, ",")+"]")
			c.correct("consecutive tool calls are one turn")
		}
		merged, rest = append(merged, m), rest[n:]
	}
	c.Messages = merged
}

// listBody returns a JSON array without its brackets.
func listBody(list string) string { return list[1 : len(list)-1] }

func (m Message) onlyCalls() bool {
	return m.Role == Assistant && m.Content == "" && m.callsTools() && !slices.ContainsFunc(m.Extra, func(f Field) bool {
		_, flag := lossFlags[f.Name]
		return f.Name != toolCallsField && !flag && !IsEmpty(gjson.Parse(f.JSON)) && !IsMetadata(f.Name)
	})
}
