package chat

import (
	"encoding/json"
	"slices"
	"strings"
)

// The markup of ChatML, which Qwen and SmolLM use.
const (
	chatMLStart = "<|im_start|>"
	chatMLEnd   = "<|im_end|>"
	chatMLReply = chatMLStart + Assistant + "\n"
)

// IsChatML reports whether a text begins like a rendered chat.
func IsChatML(text string) bool { return strings.HasPrefix(strings.TrimSpace(text), chatMLStart) }

// ChatMLPrompt returns a rendered chat up to its first reply, or "".
func ChatMLPrompt(text string) string {
	if i := strings.Index(text, chatMLReply); i >= 0 && IsChatML(text) {
		return text[:i+len(chatMLReply)]
	}
	return ""
}

// ParseChatML returns the messages of a rendered chat. The first may be the template's default system prompt.
func ParseChatML(text string) (messages []Message) {
	for _, turn := range strings.Split(text, chatMLStart)[1:] {
		messages = append(messages, parseTurn(turn))
	}
	return messages
}

// parseTurn reads a turn without its first token.
func parseTurn(turn string) (m Message) {
	m.Role, m.Content, _ = strings.Cut(strings.TrimSuffix(turn, chatMLEnd+"\n"), "\n")
	block, answer, hasBlock := strings.Cut(m.Content, "</think>")
	if block, opens := strings.CutPrefix(block, "<think>"); m.Role == Assistant && hasBlock && opens {
		m.Content = strings.TrimLeft(answer, "\n")
		if block = strings.Trim(block, "\n"); block != "" {
			m.Extra = []Field{{Name: "reasoning_content", JSON: quoteDecoded(block)}}
		}
	}
	return m
}

// quoteDecoded returns decoded tokens as a JSON string, with the escape \ufffd for each byte that is not UTF-8.
// json.Marshal leaves that character unescaped, which would change the row's hash and its split.
func quoteDecoded(text string) string {
	parts := strings.Split(text, "\uFFFD")
	for i, part := range parts {
		quoted, _ := json.Marshal(part) // a string cannot fail
		parts[i] = strings.ReplaceAll(string(quoted[1:len(quoted)-1]), "\uFFFD", `\ufffd`)
	}
	return `"` + strings.Join(parts, "\uFFFD") + `"`
}

// Recover returns the chat that t renders to a prompt and its reply in ChatML, if there is one.
func (t *Template) Recover(prompt, reply string) (c Conversation, ok bool) {
	messages := ParseChatML(prompt + reply)
	if len(messages) < 2 || messages[len(messages)-1].Role != Assistant || reply == "" {
		return c, false
	}
	candidates := [][]Message{messages}
	if messages[0].Role == System { // it may be the template's default
		candidates = [][]Message{messages[1:], messages}
	}
	for _, messages := range candidates {
		c := Conversation{Messages: slices.Clone(messages), KeepToolText: true}
		if t.Normalize(&c) != nil {
			continue
		}
		t.MatchThinking(&c)
		q, err := t.Question(c, Style{Trained: ThinkingMixed, Scored: true, Many: true})
		if rendered := q.Prompt + q.Preamble; err == nil && len(rendered) >= len(prompt) && strings.HasPrefix(prompt+reply, rendered) {
			return c, true
		}
	}
	return c, false
}

// recoverRequest is Recover for a prompt alone. It also undoes a template that puts its own text around
// the system prompt, as SmolLM3's does with the date. That cannot be checked by rendering it again.
func (t *Template) recoverRequest(prompt string) (c Conversation, ok bool) {
	const probe, reply = "GOFSDP-PROBE", "OK"
	if c, ok = t.Recover(prompt, reply); ok {
		return c, true
	}
	messages := ParseChatML(prompt + reply)
	if len(messages) < 3 || messages[0].Role != System || messages[len(messages)-1].Role != Assistant {
		return c, false
	}
	before, after, found := strings.Cut(t.renderedSystem(probe), probe)
	heading := strings.TrimSpace(before)
	heading = heading[strings.LastIndex(heading, "\n")+1:]
	_, system, hasHeading := strings.Cut(messages[0].Content, heading)
	if !found || heading == "" || !hasHeading {
		return c, false
	}
	messages[0].Content = strings.TrimSpace(strings.TrimSuffix(system, after))
	if strings.Contains(t.renderedSystem(""), messages[0].Content[:min(len(messages[0].Content), defaultSystemBytes)]) {
		messages = messages[1:]
	}
	return Conversation{Messages: messages}, true
}

// renderedSystem returns the first message that the template writes for a system prompt, or for none. It is "" if that fails.
func (t *Template) renderedSystem(system string) string {
	messages := []Message{{Role: User, Content: "Hi"}}
	if system != "" {
		messages = []Message{{Role: System, Content: system}, messages[0]}
	}
	rendered, _ := t.Render(Conversation{Messages: messages}, true)
	return append(ParseChatML(rendered), Message{})[0].Content
}

// defaultSystemBytes of a system prompt tell it from the template's default, whose end may depend on the thinking mode.
const defaultSystemBytes = 60
