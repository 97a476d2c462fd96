package data

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// Requests describes what a client must send to get the prompts of the training rows.
func (d *Data) Requests() chat.RequestSummary { return d.found().Requests }

// Instruction returns the lines that nearly all chats of the training split have around their first question.
func (d *Data) Instruction() rowdecode.Instruction {
	r := d.Requests()
	i := instructionOf(r.Before, r.After)
	i.MediaFirst = r.MediaFirst && i.Before != ""
	return i
}

// instructionOf returns none for text that data.instruction could not hold.
func instructionOf(before, after string) rowdecode.Instruction {
	if i := (rowdecode.Instruction{Before: before, After: after}); i.Check() == nil {
		return i
	}
	return rowdecode.Instruction{}
}

// SharedInstruction is Data.Instruction for the first rows of s. It is zero if they cannot be read.
// One question that all rows ask about their media is the instruction's After.
func (s Settings) SharedInstruction(ctx context.Context) rowdecode.Instruction {
	messages, hasMedia := s.firstRequests(ctx)
	if hasMedia && len(messages) > 1 && len(slices.Compact(slices.Clone(messages))) == 1 {
		return instructionOf("", messages[0])
	}
	return instructionOf(chat.SharedLines(messages))
}

// SharedLabel is chat.SharedLabel for the first rows of s.
func (s Settings) SharedLabel(ctx context.Context) string {
	messages, _ := s.firstRequests(ctx)
	return chat.SharedLabel(messages)
}

// firstRequests returns the first user message of the first rows, without their media.
func (s Settings) firstRequests(ctx context.Context) (messages []string, hasMedia bool) {
	s = s.forEvaluation()
	s.BadRows, s.Template.Chat = skipBadRows, false
	c, err := newCorpus(ctx, s, nil, nil)
	if err != nil {
		return nil, false
	}
	c.ExpectQuestions(true)
	c.onImage = func(imageref.Root, imageref.Source) { hasMedia = true }
	_ = c.each(ctx, func(d *document) error { // whoever reads the rows reports the error
		d = d.asChat()
		message := d.Prompt
		if i := slices.IndexFunc(d.Chat.Messages, func(m chat.Message) bool { return m.Role == chat.User }); i >= 0 {
			message = d.Chat.Messages[i].Content
		}
		message = chat.Message{Content: mediaTags.Replace(message)}.WithoutMedia()
		if messages = append(messages, message); len(messages) == systemSample {
			return errStop
		}
		return nil
	})
	return messages, hasMedia
}

// mediaTags removes the tags that stay text while no file is opened.
var mediaTags = strings.NewReplacer(chat.ImageTag+"\n", "", chat.VideoTag+"\n", "", chat.ImageTag, "", chat.VideoTag, "")

// requestAudit samples the prompts of the training rows.
type requestAudit struct {
	decoder *decoder
	sampler chat.RequestSampler

	texts    int                 // documents of plain text
	rendered chat.RequestSampler // those of them that are rendered chats
}

// add takes the prompt of a row's first trained reply to a user, or else of its last.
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
	if d.Kind == rowdecode.PlainText {
		a.texts++
		if prompt := chat.ChatMLPrompt(d.renderedChat()); prompt != "" {
			a.rendered.AddPrompt(prompt)
		}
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
	if endsWithTrainedReply(c.Messages) && len(c.Messages) > 1 {
		a.sampler.AddChat(c, len(c.Messages)-1)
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
	if a.sampler.Rows() == 0 && 2*a.rendered.Rows() > a.texts {
		a.sampler = a.rendered
	}
	var template *chat.Template
	if hasChats || a.sampler.HasRendered() {
		template, _ = a.decoder.ChatTemplate() // rendering the rows reports the error
	}
	return a.sampler.Summarize(template, style)
}
