package data

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Requests describes what a client must send to get the prompts of the training rows.
func (d *Data) Requests() chat.RequestSummary { return d.found().Requests }

// requestAudit samples the prompts of the training rows.
type requestAudit struct {
	decoder *decoder
	sampler chat.RequestSampler
}

// add takes the prompt of a row's first trained reply to a user.
func (a *requestAudit) add(d placed) {
	if !d.isTrained() {
		return
	}
	if d.Kind == rowdecode.PromptCompletion {
		a.sampler.AddPrompt(d.Prompt)
		return
	}
	if d.Kind == rowdecode.PlainText && d.Tokens != nil { // its format is not the chat template's
		a.sampler.AddPrompt(opening(d.Text))
		return
	}
	c, asked := d.Chat, false
	for i, m := range c.Messages {
		asked = asked || m.Role == chat.User
		if asked && m.Role == chat.Assistant && !m.NoLoss {
			a.sampler.AddChat(c, i)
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

// addPrompt takes a rendered row of prompts.
func (a *requestAudit) addPrompt(p *pendingPrompt) {
	switch {
	case p.file.validation:
	case p.Kind == rowdecode.Conversation && !p.rendered && p.Prefill == "":
		a.sampler.AddChat(p.Chat, len(p.Chat.Messages)-1)
	default:
		a.sampler.AddPrompt(p.question.Prompt)
	}
}

func (a *requestAudit) finish(r *scanResult) { r.Requests = a.summarize(r.Chats) }

// summarize gives each row the thinking mode in which it is trained.
func (a *requestAudit) summarize(hasChats bool) chat.RequestSummary {
	style := chat.Style{Trained: chat.ThinkingMixed, Scored: true} // that of its reply
	if s := a.decoder.settings; s.promptsOnly() {
		style = chat.Style{Trained: chat.Thinking(s.Thinking)}
	}
	var template *chat.Template
	if hasChats {
		template, _ = a.decoder.ChatTemplate() // rendering the rows reports the error
	}
	return a.sampler.Summarize(template, style)
}
