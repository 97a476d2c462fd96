package data

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// literalResults is a correction like those of package rowdecode, so its text must not be edited.
const literalResults = "an episode's results and its text from reset never become added tokens"

// escapedChat returns d's chat, in which an episode's results and observation are escaped for chat.EncodeEscaped, as
// they were when it was generated. changed reports whether that makes a difference. t may be nil.
func (d *document) escapedChat(t chat.Tokenizer) (c chat.Conversation, changed bool) {
	c = d.Chat
	if !d.Episode || t == nil {
		return c, false
	}
	c.Messages = slices.Clone(c.Messages)
	observation := chat.EscapeTokens(t, d.Observation)
	for i, m := range c.Messages {
		if m.Role == chat.Tool {
			c.Messages[i].Content = chat.EscapeTokens(t, m.Content)
		} else if m.Role != chat.Assistant && observation != d.Observation {
			c.Messages[i].Content = strings.ReplaceAll(m.Content, d.Observation, observation)
		}
		changed = changed || c.Messages[i].Content != m.Content
	}
	return c, changed
}

// literalEncoder encodes text that may have escapes.
type literalEncoder struct {
	documentEncoder
	tokenizer chat.Tokenizer
}

func (e literalEncoder) Encode(dst []int32, text string) []int32 {
	return chat.EncodeEscaped(e.tokenizer, dst, text)
}
