package data

import (
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

const renderedCorrection = "a prompt that is already rendered is not templated again"

const dialogueStopsCorrection = "the chat template's stop token does not end replies to plain dialogues"

// plainDialogue is R1-Zero's prompt for base models, which opens the assistant's reasoning.
var plainDialogue = lazyregexp.New(`(?s)(^|\s)User: .*\sAssistant:[^\n]*\s*<think>\s*$`)

// onlyUserMessage returns the text of a chat's one user message, if nothing but system messages precede
// it and nothing but the answer follows.
func onlyUserMessage(messages []chat.Message) (content string, answer chat.Message, ok bool) {
	if n := len(messages); n > 0 && messages[n-1].Role == chat.Assistant {
		messages, answer = messages[:n-1], messages[n-1]
	}
	i := slices.IndexFunc(messages, func(m chat.Message) bool { return m.Role != chat.System })
	if i < 0 || i != len(messages)-1 || messages[i].Role != chat.User {
		return "", answer, false
	}
	return messages[i].Content, answer, true
}

// readRendered completes q if d's user message holds a whole prompt up to the assistant's turn, as TinyZero's
// rows do. The chat template would wrap that in a second chat.
func readRendered(c *corpus, d *document, t *tokenizer.Tokenizer, q *Question) bool {
	content, answer, ok := onlyUserMessage(d.Chat.Messages)
	if !ok || !d.Untrained {
		return false
	}
	template, err := c.ChatTemplate()
	switch {
	case strings.Contains(content, "<think>") && plainDialogue.MatchString(content):
		q.PromptIDs = t.EncodeDocument(nil, content)
		d.dialogue = true
	case err == nil && isRenderedChat(content, template, t):
		q.PromptIDs = t.Encode(nil, content)
	default:
		return false
	}
	q.Prompt = content
	q.Chat = err == nil
	q.Answer = answer.Content
	q.ToolCalls = answer.Calls()
	if n := len(d.Chat.Messages); d.Chat.Messages[n-1].Role != chat.Assistant { // as question leaves any chat
		d.Chat.Messages = append(d.Chat.Messages, chat.Message{Role: chat.Assistant})
	}
	d.Prompt, d.rendered = content, true
	return true
}

// isRenderedChat reports whether content begins with a control token and ends inside an assistant's turn of
// the template. A question that only quotes a chat does neither.
func isRenderedChat(content string, template *chat.Template, t *tokenizer.Tokenizer) bool {
	content = strings.TrimSpace(content)
	if !strings.HasPrefix(content, "<") && !strings.HasPrefix(content, "[") || !t.Added(t.Encode(nil, content)[0]) {
		return false
	}
	at := rowdecode.AssistantTurn(content, template)
	return at >= 0 && !slices.ContainsFunc(t.Encode(nil, content[at:]), func(id int32) bool {
		return t.Special(id) && !strings.Contains(string(t.TokenBytes(id)), "think")
	})
}

// finalReplyHeader is the end of a prompt in the markup of any common template.
var finalReplyHeader = lazyregexp.New(`(?i)[|｜]>?assistant([|｜]>|<\|\w+\|>)?\s*(</?think>\s*)*$`)

func endsWithReplyHeader(prompt string) bool {
	const maxHeaderBytes = 80
	return finalReplyHeader.MatchString(prompt[max(len(prompt)-maxHeaderBytes, 0):])
}

// trainsOnRenderedPrompt reports whether d is a supervised chat or a pair whose user message is already rendered.
// Only a warning depends on it, since a row may also quote a chat.
func (d *document) trainsOnRenderedPrompt() bool {
	content, _, ok := onlyUserMessage(d.Chat.Messages)
	if !ok || d.Untrained || !strings.Contains(content, "<") {
		return false
	}
	return rowdecode.OtherRendering.MatchString(content) || endsWithReplyHeader(content)
}

// trainsOnRenderedReply reports whether a trained reply of d is a rendered turn or chat.
func (d *document) trainsOnRenderedReply() bool {
	return !d.Untrained && slices.ContainsFunc(d.Chat.Messages, func(m chat.Message) bool {
		return m.Role == chat.Assistant && !m.NoLoss && rowdecode.OtherRendering.MatchString(m.Content)
	})
}

const lostSystemWarning = "warning: the prompt of %s is already rendered, so it gets no system message or tools; put them into its text"

// noteRendered tells the user how a prompt that was already rendered is treated.
func (r *promptReader) noteRendered(d *document, where string) {
	about := d.file.source.prefix()
	if !d.rendered {
		if content, _, _ := onlyUserMessage(d.Chat.Messages); rowdecode.OtherRendering.MatchString(content) {
			r.logAfterPass(about, "warning: the user message of %s looks like a rendered chat, but not like a prompt of this model's template, which wraps it again; give the plain messages instead", where)
		}
		return
	}
	r.notes.HasRendered = true
	r.logAfterPass(about, "data: prompts that are already rendered get no chat template; the first is %s", where)
	if d.Chat.Messages[0].Role == chat.System || d.Chat.Tools != "" {
		r.logAfterPass(about, lostSystemWarning, where)
	}
}
