package chat

import (
	"errors"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// prefilledQuestion is Template.Question for a history that ends with an assistant message. The prompt
// has no History, since some servers would close that message, and others continue it.
func (t *Template) prefilledQuestion(c Conversation, mode Thinking, continues bool) (q Question, err error) {
	prefill := ""
	if continues {
		last := len(c.Messages) - 1
		if last < 0 || !c.Messages[last].isPlainReply() {
			return q, errors.New("data.assistant_prefill can continue only a message's text, without calls, images or a field for reasoning")
		}
		prefill = c.Messages[last].Content
		c.Messages = c.Messages[:last]
	}
	render := func(mode Thinking) (string, error) {
		c.thinking, c.pairThinking = mode, mode
		prompt, err := t.Render(c, true)
		if OpensReasoning(prompt) && strings.HasPrefix(strings.TrimSpace(prefill), thinkStart) {
			prompt = prompt[:strings.LastIndex(prompt, thinkStart)]
		}
		return prompt + prefill, err
	}
	if t.SwitchesThinking() {
		q.Direct, _ = render(ThinkingOff) // rendering the prompt reports any error
		q.Thinking, _ = render(ThinkingOn)
	}
	q.Prompt, err = render(mode)
	return q, err
}

// isPlainReply reports whether m is the assistant's, and has only text.
func (m Message) isPlainReply() bool {
	hasField := func(name string) bool { return gjson.Parse(m.field(name)).Str != "" }
	return m.Role == Assistant && !m.callsTools() && m.Images() == 0 && !slices.ContainsFunc(reasoningNames, hasField)
}
