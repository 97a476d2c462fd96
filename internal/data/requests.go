package data

import (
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
