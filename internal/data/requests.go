package data

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Requests describes what a client must send to get the prompts of the training rows.
func (d *Data) Requests() chat.RequestSummary { return d.found().Requests }

// sampleRequest adds the prompt of a training row's first trained reply to a user.
func (d *document) sampleRequest(s *chat.RequestSampler) {
	if d.Kind == rowdecode.PromptCompletion {
		s.AddPrompt(d.Prompt)
		return
	}
	if d.Kind == rowdecode.PlainText && d.Tokens != nil { // its format is not the chat template's
		s.AddPrompt(opening(d.Text))
		return
	}
	c, asked := d.Chat, false
	for i, m := range c.Messages {
		asked = asked || m.Role == chat.User
		if asked && m.Role == chat.Assistant && !m.NoLoss {
			c.Messages = c.Messages[:i+1]
			s.AddChat(c)
			return
		}
	}
}

// opening returns a text without its last line, or if it has only one, without its last word.
func opening(text string) string {
	text = strings.TrimSpace(text)
	if i := strings.LastIndex(text, "\n"); i > 0 {
		return text[:i+1]
	}
	if i := strings.LastIndex(text, " "); i > 0 {
		return text[:i]
	}
	return text
}

// sampleRequest adds a rendered row of prompts.
func (p *pendingPrompt) sampleRequest(s *chat.RequestSampler) {
	switch {
	case p.file.validation:
	case p.Kind == rowdecode.Conversation && !p.rendered && p.Prefill == "":
		s.AddChat(p.Chat)
	default:
		s.AddPrompt(p.question.Prompt)
	}
}

// summarizeRequests gives each row the thinking mode in which it is trained.
func (c *corpus) summarizeRequests(s *chat.RequestSampler, hasChats bool) chat.RequestSummary {
	style := chat.Style{Trained: chat.ThinkingMixed, Scored: true} // that of its reply
	if c.settings.promptsOnly() {
		style = chat.Style{Trained: chat.Thinking(c.settings.Thinking)}
	}
	var template *chat.Template
	if hasChats {
		template, _ = c.ChatTemplate() // rendering the rows reports the error
	}
	return s.Summarize(template, style)
}
