package chat

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// History is the chat before a reply, with the template and the thinking mode that render it. It never changes.
type History struct {
	Template *Template

	conversation Conversation
	mode         Thinking
}

// Messages returns the messages, which the caller must not change.
func (h *History) Messages() []Message { return slices.Clip(h.conversation.Messages) }

// WithTools returns a copy that offers a JSON list of tools, or none if that is empty, and
// whose last message continues with text.
func (h *History) WithTools(tools, text string) *History {
	c := h.conversation
	c.Tools, c.Messages = tools, slices.Clone(c.Messages)
	if n := len(c.Messages); n > 0 {
		c.Messages[n-1].Content += text
	} else {
		c.Messages = []Message{{Role: User, Content: text}}
	}
	return &History{h.Template, c, h.mode}
}

// With returns the history of c, in h's thinking mode and with those of h's variables that c does not set.
func (h *History) With(c Conversation) *History {
	for _, f := range h.conversation.Variables {
		if (Message{Extra: c.Variables}).field(f.Name) == "" {
			c.Variables = append(slices.Clip(c.Variables), f)
		}
	}
	return &History{h.Template, c, h.mode}
}

// Prompt renders the history as Template.Question does. It fails if a flag hides the tools from the model.
func (h *History) Prompt() (string, error) {
	prompt, _, err := h.Template.trainedPrompt(h.conversation, h.mode)
	if err != nil {
		return "", err
	}
	return prompt, h.Template.checkToolsListed(h.conversation, prompt)
}

// probeCall is the name of a call that stands for those of a real turn.
const probeCall = "probe_call"

// ResultsText returns the text between the stop token of a turn with calls and the next turn: the tool
// messages and the generation prompt. The real turns are not rendered, since templates may print them
// otherwise than they were sampled.
func (h *History) ResultsText(results []Message, stop string) (string, error) {
	call := CallsField([]string{Call(probeCall, "{}")})
	c := Conversation{Variables: h.conversation.Variables, thinking: h.mode}
	c.Messages = append([]Message{{Role: User, Content: "Q"}, {Role: Assistant, Extra: []Field{call}}}, results...)
	if flag := h.Template.thinkingFlag(h.conversation); flag.mode != "" {
		c.Messages = slices.Insert(c.Messages, 0, Message{Role: System, Content: flag.word})
	}
	text, err := h.Template.Render(c, true)
	if err != nil {
		return "", err
	}
	_, text, _ = strings.Cut(text, probeCall)
	_, text, found := strings.Cut(text, stop)
	if !found {
		return "", fmt.Errorf("the chat template does not end a turn that calls a tool with %s", stop)
	}
	return text, nil
}

// Call returns an item of a message's tool_calls. arguments is a JSON object.
func Call(name, arguments string) string {
	return wrapFunction(`{"name":` + quote(name) + `,"arguments":` + arguments + `}`)
}

// CallsField returns the field of an assistant message that holds results of Call.
func CallsField(calls []string) Field {
	return Field{toolCallsField, "[" + strings.Join(calls, ",") + "]"}
}

// ReasoningField returns the field of an assistant message that holds its reasoning.
func ReasoningField(text string) Field { return Field{reasoningField, quote(text)} }

// ResultMessage returns the message with the result of a tool.
func ResultMessage(tool, result string) Message {
	return Message{Role: Tool, Content: result, Extra: []Field{{"name", quote(tool)}}}
}

// OpensReasoning reports whether the reply to a rendered prompt begins inside a think block.
func OpensReasoning(prompt string) bool {
	return strings.HasSuffix(strings.TrimSpace(prompt), thinkStart)
}

// PrintsJSONCalls reports whether the template prints calls as JSON in <tool_call> tags.
func (t *Template) PrintsJSONCalls() bool { return t.dialect().jsonCalls }

// CheckTools reports why the template cannot render an episode with tools.
func (t *Template) CheckTools() error { return t.printsTools() }

const probeTool = "probe_tool"

var probeToolList = "[" + wrapFunction(`{"name":"`+probeTool+`","description":"d","parameters":{"type":"object","properties":{}}}`) + "]"

func (t *Template) probeTools() error {
	const result = "PROBE-RESULT"
	c := Conversation{Tools: probeToolList, Messages: []Message{{Role: User, Content: "Q"}}}
	prompt, _ := t.Render(c, true) // empty after an error
	c.Messages = append(c.Messages, Message{
		Role: Assistant, Extra: []Field{CallsField([]string{Call(probeCall, "{}")})},
	}, ResultMessage(probeCall, result))
	episode, _ := t.Render(c, true)
	switch d := t.dialect(); {
	case !strings.Contains(prompt, probeTool):
		return errors.New("the chat template does not print the definitions of tools")
	case d.printedCall == "":
		return errors.New("the chat template does not print tool calls")
	case !d.jsonCalls && !(strings.Contains(d.printedCall, callOpen) && strings.Contains(d.printedCall, "<function=")):
		return errors.New("the chat template does not print tool calls in <tool_call> tags, as JSON or as <function=NAME>, so they cannot be parsed")
	case !strings.Contains(episode, result):
		return errors.New("the chat template does not print the results of tools")
	}
	return nil
}
