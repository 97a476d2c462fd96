package rowdecode

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Kind is the form of a document.
type Kind uint8

// The kinds of documents.
const (
	PlainText Kind = iota
	PromptCompletion
	Conversation
)

// Document is the content of a row.
type Document struct {
	Row    rows.Row // zero for a text file
	Kind   Kind
	Prompt string
	Text   string // the plain text or the completion
	Chat   chat.Conversation
	Tokens *Tokens // nil unless the row has token ids

	Missing     MissingAnswer
	blankPrompt bool // see LacksPrompt

	// A preference pair is its chosen example, with the other one in rejected.
	Rejected    *Document
	Implicit    bool // prompt is the common prefix of the pair's two texts
	EmptyPrompt bool // if implicit: the row has a column for the prompt

	Untrained     bool // the row's layout is not for supervised training, so its prompt need not match that
	GeneratedChat bool // a row of generate --input or of token ids, whose prompt has the chat template
	UsesVariables bool // chat.Variables change the text

	Prefill string // Options.Prefill, if the message before the answer is the assistant's too

	Episode     bool   // a row of generate --input with tools
	Observation string // of an episode: the text from its reset
}

// Texts yields the document's contents, without template text.
func (d *Document) Texts(yield func(string) bool) {
	if d.Prompt != "" && !yield(d.Prompt) || d.Kind != Conversation && !yield(d.Text) {
		return
	}
	for _, m := range d.Chat.Messages {
		if !yield(m.Text()) {
			return
		}
	}
	if d.Rejected != nil {
		d.Rejected.Texts(yield)
	}
}

// Size returns the number of bytes in Texts.
func (d *Document) Size() (n int64) {
	for text := range d.Texts {
		n += int64(len(text))
	}
	return n
}

// Answer returns the completion or the final reply, trimmed.
func (d *Document) Answer() string {
	if n := len(d.Chat.Messages); n > 0 && d.Chat.Messages[n-1].Role == chat.Assistant {
		return strings.TrimSpace(d.Chat.Messages[n-1].Content)
	}
	return strings.TrimSpace(d.Text)
}

// Contains reports whether s is part of a text, or is the value of a message's field.
func (d *Document) Contains(s string) bool {
	for text := range d.Texts {
		if strings.Contains(text, s) {
			return true
		}
	}
	return slices.ContainsFunc(d.Chat.Messages, func(m chat.Message) bool {
		return slices.ContainsFunc(m.Extra, func(f chat.Field) bool { return gjson.Parse(f.JSON).Str == s })
	})
}

// PromptAndReply returns the messages before the first trained reply, and that reply.
// Plain text counts as a user's and an assistant's message.
func (d *Document) PromptAndReply() (prompt []chat.Message, reply string) {
	messages := d.Chat.Messages
	if d.Kind != Conversation {
		messages = exchange(d.Prompt, d.Text)
	}
	i := slices.IndexFunc(messages, func(m chat.Message) bool { return m.Role == chat.Assistant && !m.NoLoss })
	return messages[:i], strings.TrimSpace(messages[i].Content)
}

// mayHaveImages is false if the document refers to no image or video, given that no column of them is named.
func (d *Document) mayHaveImages() bool {
	return d.Chat.Images() > 0 || d.Rejected != nil && d.Rejected.mayHaveImages() ||
		slices.ContainsFunc([]string{chat.ImageTag, chat.ImagePad, chat.VideoTag, chat.VideoPad, "</img>", "<img ", "<|vision_end|>"}, d.Contains)
}

// HasVideoParts reports whether the messages of the document, or of either side of a pair, have a video.
func (d *Document) HasVideoParts() bool {
	return d.Chat.Videos() > 0 || d.Rejected != nil && d.Rejected.HasVideoParts()
}
