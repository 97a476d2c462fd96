package chat

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Hermes' traces, and logs of a model's raw output, have calls and results as tagged text.
const (
	callOpen, callClose     = "<tool_call>", "</tool_call>"
	resultOpen, resultClose = "<tool_response>", "</tool_response>"

	inlineCallsCorrection   = "tool calls in a message's text are read as calls"
	inlineResultsCorrection = "a tool result loses the <tool_response> tags around it"

	unconvertedCalls = "the chat template's format of tool calls, because %s"
)

var (
	// jsonCallStart does not match prose that only mentions the tag. It matches malformed calls with
	// unquoted keys, or with newlines that were escaped twice, as in part of Hermes' dataset.
	jsonCallStart = lazyregexp.New(`<tool_call>(?:\s|\\[nr])*(?:\[\s*)?\{(?:\s|\\[nr])*(?:\\?["']|\w+\s*:)`)
	// plainCall matches a block without markup, such as a Python call.
	plainCall = lazyregexp.New(`(?m)^<tool_call>[^<]*</tool_call>\s*$`)
	// otherCallStart matches the calls of Qwen3-Coder, Glaive, Mistral and Llama.
	otherCallStart = lazyregexp.New(`(?m)(?:^|<tool_call>\s*)(<function=|<functioncall>|\[TOOL_CALLS\]|<\|python_tag\|>)`)
)

// answerStart returns the offset after a message's think block, in which a call is only a draft.
func answerStart(content string) int {
	const end = "</think>"
	at := strings.Index(content, end)
	if at < 0 || !strings.HasPrefix(strings.TrimSpace(content), "<think>") && strings.Contains(content[:at], callOpen) {
		return 0 // the tag may be in a call's arguments
	}
	return at + len(end)
}

// findCall returns the submatch offsets of the first match in a message's answer that is not quoted as
// Markdown code, or nil.
func findCall(start lazyregexp.Regexp, content string) []int {
	if !strings.Contains(content, "<") && !strings.Contains(content, "[TOOL_CALLS]") { // much faster than a pattern
		return nil
	}
	from := answerStart(content)
	fences := 0
	ticks := 0
	counted := from
	for _, match := range start.FindAllStringSubmatchIndex(content[from:], -1) {
		for i := range match {
			match[i] += from
		}
		before := content[counted:match[0]]
		fences += strings.Count(before, "```")
		if at := strings.LastIndexByte(before, '\n'); at >= 0 { // a stray backtick quotes only the rest of its line
			ticks, before = 0, before[at:]
		}
		ticks, counted = ticks+strings.Count(before, "`")-strings.Count(before, "```"), match[0]
		if fences%2 == 0 && ticks%2 == 0 {
			return match
		}
	}
	return nil
}

// inlineCalls is a message's text, split at its first run of <tool_call> blocks.
type inlineCalls struct {
	before, after string
	calls         []string // JSON objects
	irregular     bool     // a block is not one JSON object with "arguments", as templates print it
}

func (x inlineCalls) list() gjson.Result { return gjson.Parse("[" + strings.Join(x.calls, ",") + "]") }

func parseInlineCalls(content string) (x inlineCalls, err error) {
	match := findCall(jsonCallStart, content)
	if match == nil {
		return inlineCalls{before: content}, nil
	}
	x.before, x.after = strings.TrimRightFunc(content[:match[0]], unicode.IsSpace), content[match[0]:]
	for strings.HasPrefix(x.after, callOpen) {
		body := x.after[len(callOpen):]
		// The JSON decides where a call ends, because an argument may contain the closing tag.
		var raw json.RawMessage
		if decoder := json.NewDecoder(strings.NewReader(body)); decoder.Decode(&raw) == nil {
			body = body[decoder.InputOffset():]
		} else {
			text, _, _ := strings.Cut(body, callClose)
			parsed, ok := FromPython(gjson.Result{Type: gjson.String, Str: text})
			if !ok {
				return x, errors.New("the text after <tool_call> is not valid JSON")
			}
			raw = []byte(parsed.Raw)
			body = body[len(text):]
			x.irregular = true
		}
		rest, closed := strings.CutPrefix(strings.TrimSpace(body), callClose)
		if !closed {
			return x, errors.New("a call after <tool_call> is not followed by </tool_call>")
		}
		block := gjson.ParseBytes(raw)
		for _, call := range block.Array() {
			if callName(call) == "" {
				return x, errCall
			}
			if name := call.Get("name"); name.Exists() && len(call.Map()) == 1 { // Qwen3's template requires arguments
				call = gjson.Parse(`{"name":` + name.Raw + `,"arguments":{}}`)
			}
			x.calls = append(x.calls, call.Raw)
		}
		x.after, x.irregular = strings.TrimSpace(rest), x.irregular || !block.Get("arguments").IsObject()
	}
	return x, nil
}

func callName(call gjson.Result) string { return firstOf(call, "function.name", "name").Str }

// readCallMessage reads the content of a message whose role says that it is a call. As in LLaMA-Factory,
// a think block may precede the JSON, and the calls may have tags.
func (c *Conversation) readCallMessage(m *Message, content gjson.Result) error {
	if content = EmbeddedJSON(content); content.Type != gjson.String {
		return m.addCalls(content)
	}
	x, err := parseInlineCalls(content.Str)
	calls := x.list()
	switch {
	case err != nil:
		return err
	case x.after != "":
		return errors.New("text follows the tool calls; move it before them, or into the next reply")
	case x.calls == nil:
		at := answerStart(content.Str)
		x.before = content.Str[:at]
		calls, _ = FromPython(gjson.Result{Type: gjson.String, Str: content.Str[at:]})
	}
	if err := m.addCalls(calls); err != nil {
		return err
	}
	m.Content = x.before
	c.correct(inlineCallsCorrection)
	return nil
}

// TextAnswerCorrection names the reading of Conversation.TextAnswer, where it changes an answer.
const TextAnswerCorrection = "the tool calls in an answer that only Python reads stay text"

// readCalls is convertInlineCalls for any reply, which may be the row's expected answer.
func (d dialect) readCalls(c *Conversation, m *Message, isAnswer bool) error {
	if c.KeepToolText && !isAnswer {
		return nil
	}
	if isAnswer && c.TextAnswer {
		converted := *m
		converted.Extra = slices.Clone(m.Extra)
		if d.convertInlineCalls(&Conversation{Messages: c.Messages}, &converted) != nil || converted.Content != m.Content {
			c.correct(TextAnswerCorrection)
		}
		return nil
	}
	switch err := d.convertInlineCalls(c, m); {
	case err == nil:
		return nil
	case isAnswer:
		return fmt.Errorf("%w; correct it, or score it with a Python reward only", err)
	default:
		return fmt.Errorf(`%w; correct it, or give the message "weight": 0`, err)
	}
}

// convertInlineCalls moves the calls in a reply's text to tool_calls, unless the template would print them
// in the same form, or has no calls. A malformed call that is masked or rejected stays text.
func (d dialect) convertInlineCalls(c *Conversation, m *Message) error {
	if d.printedCall == "" || !strings.ContainsAny(m.Content, "<[") {
		return nil
	}
	x, err := parseInlineCalls(m.Content)
	for later := x; err == nil && later.after != ""; { // more calls may follow prose
		later, err = parseInlineCalls(later.after)
		x.irregular = x.irregular || later.irregular || findCall(plainCall, later.before) != nil ||
			findCall(otherCallStart, later.before) != nil
	}
	switch {
	case err != nil && (m.NoLoss || c.Rejected):
	case err != nil:
		c.correct(inlineCallsCorrection)
		return err
	case x.calls == nil:
		if at := findCall(otherCallStart, m.Content); at != nil && !strings.Contains(d.printedCall, m.Content[at[2]:at[3]]) {
			c.ignore(unconvertedCalls, fmt.Sprintf(`a reply has calls as text with %q; write them as "tool_calls"`, m.Content[at[2]:at[3]]))
		} else if (d.jsonCalls || strings.Contains(d.printedCall, "<function=")) && !c.Rejected && findCall(plainCall, m.Content) != nil {
			c.ignore(unconvertedCalls, `a reply has a <tool_call> block without a JSON call; write the calls as "tool_calls"`)
		}
	case x.after == "" && x.repeat(m): // a log with both the raw and the parsed calls
		m.Content = x.before
		c.correct(inlineCallsCorrection)
	case d.jsonCalls && !x.irregular:
	case !d.jsonCalls && c.asksForJSONCalls():
		c.ignore(unconvertedCalls, `the system prompt asks for JSON in <tool_call> tags; to train the template's format, remove that and list the tools in the column "tools"`)
	case x.after != "" || m.callsTools():
		c.ignore(unconvertedCalls, `a reply continues after its <tool_call> blocks; write the calls as "tool_calls"`)
	default:
		m.Content = x.before
		c.correct(inlineCallsCorrection)
		return m.addCalls(x.list())
	}
	return nil
}

// repeat reports whether the message's tool_calls call the same functions.
func (x inlineCalls) repeat(m *Message) bool {
	return slices.EqualFunc(x.list().Array(), items(gjson.Parse(m.field(toolCallsField))), func(a, b gjson.Result) bool {
		return callName(a) == callName(b)
	})
}

// asksForJSONCalls reports whether the system prompt prescribes Hermes' format. Calls in another would
// teach the model to disobey it.
func (c *Conversation) asksForJSONCalls() bool {
	first := c.Messages[0]
	return first.Role == System && strings.Contains(first.Content, callOpen) && !strings.Contains(first.Content, "<function=")
}

// dropRepeatedTools removes the tools that Hermes' system prompt already defines. The template would list
// them again, with instructions for a format that may contradict the prompt's.
func (d dialect) dropRepeatedTools(c *Conversation) {
	if c.KeepToolText || c.Tools == "" || d.printedCall == "" || !c.asksForJSONCalls() {
		return
	}
	_, listed, _ := strings.Cut(c.Messages[0].Content, "<tools>")
	missing := func(tool gjson.Result) bool {
		name := callName(tool)
		return name == "" || !strings.Contains(listed, `"`+name+`"`) && !strings.Contains(listed, "'"+name+"'")
	}
	if tools := items(gjson.Parse(c.Tools)); len(tools) > 0 && !slices.ContainsFunc(tools, missing) {
		c.Tools = ""
		c.correct("tools that the system prompt defines are not listed again")
		c.ignore("column %q, because the system prompt defines the same tools", "tools")
	}
}

// unwrapResults replaces each tool message of <tool_response> blocks with one message per block, if the
// template has its own markup for results.
func (d dialect) unwrapResults(c *Conversation) error {
	wrapped := func(m Message) bool {
		return !c.KeepToolText && m.Role == Tool && strings.HasPrefix(strings.TrimSpace(m.Content), resultOpen)
	}
	if !slices.ContainsFunc(c.Messages, wrapped) || !d.wrapsResults && (d.printedCall == "" || d.jsonCalls || c.asksForJSONCalls()) {
		return nil
	}
	c.correct(inlineResultsCorrection)
	var messages []Message
	for i, m := range c.Messages {
		if !wrapped(m) {
			messages = append(messages, m)
			continue
		}
		blocks, closed := strings.CutSuffix(strings.TrimSpace(m.Content)[len(resultOpen):], resultClose)
		if !closed {
			return fmt.Errorf("message %d: the result starts with <tool_response> but does not end with </tool_response>; remove the tags, which the chat template adds", c.messageNumber(i))
		}
		for _, block := range resultBoundary.Split(blocks, -1) {
			m.Content, m.Extra = strings.Trim(block, "\r\n"), slices.Clone(m.Extra)
			messages = append(messages, m)
		}
	}
	c.Messages = messages
	return nil
}

var resultBoundary = lazyregexp.New(resultClose + `\s*` + resultOpen)
