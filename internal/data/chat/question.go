package chat

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

// Style selects the prompt of a Question. The zero value gives the one that a server renders.
type Style struct {
	Trained Thinking // of the data that the model is being trained on, in place of what its files record
	Scored  bool     // the reply is compared with the answer, so the model reasons only if that does
	Think   bool     // the model may reason in any case
	Choices bool     // the answer must follow the prompt directly
	Many    bool     // many chats will follow, so an outline is worth its cost; it does not change the result
	// Continue says that the reply continues the assistant message before the answer, and Close that it follows that message.
	Continue, Close bool
}

// Question is a chat that is split before its last message.
type Question struct {
	Prompt string
	// Preamble is template text that a scored prompt is extended with, such as an empty think block.
	Preamble string
	Reply    string // what the template prints after Prompt; may be empty
	// Direct and Thinking are the prompt without and with room for reasoning. Each may be empty.
	Direct, Thinking string
	History          *History // that Prompt was rendered from
}

// Question splits a chat whose last message is the answer, which is empty if it is unknown.
func (t *Template) Question(c Conversation, s Style) (q Question, err error) {
	last := len(c.Messages) - 1
	history := c
	mode := t.thinking
	history.Messages = c.Messages[:last]
	switch answer, trained := c.Messages[last], cmp.Or(s.Trained, t.Thinking()); {
	case s.Choices:
		mode = ThinkingOff
	case s.Think:
		mode = ThinkingOn
	case trained == ThinkingOn || trained == ThinkingOff:
		mode = trained
	case s.Scored || trained == ThinkingMixed && (answer.Content != "" || answer.callsTools()):
		mode = t.ReplyThinking(c, last)
	}
	if s.Continue || s.Close {
		return t.prefilledQuestion(history, mode, s.Continue)
	}
	full, _ := t.Render(c, false)
	var prompts questionPrompts
	var filled bool
	if s.Many {
		prompts, filled = t.fillPrompts(c, mode, full)
	}
	if !filled {
		if prompts, err = t.renderPrompts(c, mode); err != nil {
			return q, err
		}
	}
	preamble := prompts.preamble
	q.Prompt = prompts.prompt
	q.Direct, q.Thinking = prompts.direct, prompts.thinking
	q.History = &History{Template: t, conversation: history, mode: mode}
	for _, prompt := range []string{q.Thinking, q.Prompt} {
		if prompt != "" && strings.HasPrefix(full, prompt) {
			q.Reply = full[len(prompt):]
		}
	}
	switch isThinkBlock := strings.Contains(strings.ToLower(preamble), "/think"); {
	case strings.TrimSpace(preamble) == "": // it belongs to the answer's first token
	case s.Choices || s.Scored && q.Direct == "" && strings.HasPrefix(q.Reply, preamble) && !(s.Think && isThinkBlock):
		q.Preamble = preamble
		if isThinkBlock {
			q.Thinking = q.Prompt
		}
	}
	return q, nil
}

// systemTools matches the definitions that Hermes' format lists in the system message.
var systemTools = lazyregexp.New(`(?s)<tools>\s*((?:\[\s*)?\{.*?)\s*</tools>`)

// OfferedTools returns the definitions of the tools that the assistant may call, or "" if there are none.
func (c Conversation) OfferedTools() string {
	if !IsEmpty(gjson.Parse(c.Tools)) {
		return c.Tools
	}
	if tools := (Message{Extra: c.Variables}).field("xml_tools"); !IsEmpty(gjson.Parse(tools)) { // SmolLM3's other name
		return tools
	}
	if len(c.Messages) > 0 && c.Messages[0].Role == System {
		if match := systemTools.FindStringSubmatch(c.Messages[0].Content); match != nil {
			return match[1]
		}
	}
	return ""
}

// Turn is an assistant message of a chat.
type Turn struct {
	Message int // index into Conversation.Messages
	Number  int // among the assistant's messages, from 1
}

// ToolTurns returns the last assistant message, after each earlier one that shows whether a model uses
// tools correctly: it answers a user, is trained on, and has a call or text in place of one.
func (c Conversation) ToolTurns() (turns []Turn) {
	var last Turn
	asked, offered := false, c.OfferedTools() != ""
	for i, m := range c.Messages {
		asked = asked || m.Role == User
		if m.Role != Assistant {
			continue
		}
		last = Turn{i, last.Number + 1}
		answer := strings.TrimSpace(m.Content[answerStart(m.Content):])
		if asked && !m.NoLoss && (m.Calls() != "" || strings.Contains(answer, callOpen) || offered && answer != "") {
			turns = append(turns, last)
		}
	}
	if last.Number > 0 && !slices.Contains(turns, last) {
		turns = append(turns, last)
	}
	return turns
}

// trainedPrompt returns the prompt that training gives a reply to c, and the template's text between
// that and an answer without reasoning. Where training has none, it is the generation prompt.
func (t *Template) trainedPrompt(c Conversation, mode Thinking) (prompt, preamble string, err error) {
	const marker = "PROBE-ANSWER"
	c.thinking, c.pairThinking = mode, mode
	probe := c
	probe.Messages = append(slices.Clip(c.Messages), Message{Role: Assistant, Content: marker})
	r, err := t.Trace(probe)
	if err == nil {
		_, err = r.Spans()
	}
	if err == nil && (mode != "" || !t.SwitchesThinking()) {
		reply, _ := r.Reply(len(c.Messages)) // empty after an error
		if preamble, _, found := strings.Cut(reply.Text[reply.Start:], marker); found && !reply.Unprompted {
			return reply.Text[:reply.Start], preamble, nil
		}
	}
	prompt, err = t.Render(c, true)
	return prompt, "", err
}

// ReplyHeader returns the text between a user's message and the reply or its think block, or "" if that is unknown.
func (t *Template) ReplyHeader() string { return t.replyHeader() }

func (t *Template) probeReplyHeader() string {
	const probe = "PROBE-QUESTION"
	text, _ := t.Render(Conversation{Messages: []Message{{Role: User, Content: probe}}}, true) // empty after an error
	_, header, _ := strings.Cut(text, probe)
	header, _, _ = strings.Cut(header, "<think>")
	return strings.TrimSpace(header)
}
