package data

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
)

// Question is an example split before its final answer, for task evaluation.
type Question struct {
	Where     string  // file:line
	Prompt    string  // for a chat, rendered with the generation prompt
	PromptIDs []int32 // tokenized as in training
	Answer    string  // the completion or the last assistant message
	Reply     string  // for a chat, what the template prints after Prompt, with any reasoning; may be empty
	Chat      bool
	Row       string // all columns, as a JSON object

	// DirectPrompt and ThinkingPrompt are Prompt with enable_thinking off and on, unless the
	// row sets that. They are empty if the chat template has no such switch.
	DirectPrompt, ThinkingPrompt string
	HasReasoning                 bool // before the answer of a chat

	// ToolCalls are those of the answer, as a JSON list of objects with "name" and "arguments", and
	// Tools is the chat's JSON list of tool definitions. Each is empty if there are none.
	ToolCalls, Tools string
}

// Questions streams the chats or prompt/completion rows of s.Path, read as in
// training. The columns prompt or question, with answer, are accepted too, and so are
// preference pairs, whose chosen answer is the right one. An error ends the sequence.
func Questions(ctx context.Context, s Settings, t *tokenizer.Tokenizer) iter.Seq2[Question, error] {
	s.Sources, s.Validation, s.MaxBytes, s.Holdout = nil, nil, 0, holdOutAll
	if s.Template.Completion != "" {
		s.Template.Chosen, s.Template.Rejected = "", ""
	}
	return func(yield func(Question, error) bool) {
		c, err := newCorpus(ctx, s, t.Dir(), nil)
		if err != nil {
			yield(Question{}, err)
			return
		}
		c.expectAnswers()
		err = c.each(ctx, func(d *document) error {
			q, err := c.question(d, t)
			if err != nil {
				return s.rejectRow(err)
			}
			if !yield(q, nil) {
				return errStop
			}
			return nil
		})
		if err != nil {
			yield(Question{}, err)
		}
	}
}

// expectAnswers replaces the plain-text layout with those of common task files.
func (x *decoder) expectAnswers() {
	x.wholeRows = true
	x.layouts = slices.DeleteFunc(x.layouts, func(l layout) bool { return l.name == "text" })
	for _, prompt := range []string{"prompt", "question"} {
		l := layout{prompt + "_answer", []string{prompt, "answer"}, func(d *document) error { return x.decodeColumns(d, prompt, "answer") }}
		x.layouts, x.columns = append(x.layouts, l), append(x.columns, l.columns...)
	}
	for i, l := range x.layouts {
		if l.name == "messages" || l.name == "sharegpt" { // their column may be the prompt of a pair
			x.layouts[i].decode = func(d *document) error {
				if findPreference(x.cells, nil) != nil {
					return x.decodePreference(d)
				}
				return l.decode(d)
			}
		}
	}
	for _, l := range x.pairLayouts() {
		if l.columns[0] != "messages" { // that is a chat with the right answer
			x.layouts, x.columns = append(x.layouts, l), append(x.columns, l.columns...)
		}
	}
}

func (c *corpus) question(d *document, t *tokenizer.Tokenizer) (Question, error) {
	q := Question{Where: d.row.Where(), Row: d.row.JSON(), Prompt: d.prompt, Answer: d.text}
	switch d.kind {
	case plainText:
		return q, fmt.Errorf("%s has plain text, not prompts and answers; set data.template.prompt and data.template.completion", d.file.path)
	case promptCompletion:
		if d.implicit { // the common start may include a part of the answer
			return q, d.row.Bad(errors.New(`a task needs the prompt of a plain preference pair in the column "prompt"`))
		}
		q.PromptIDs = t.EncodeDocument(nil, q.Prompt)
		return q, nil
	}
	template, err := c.chat()
	if err != nil {
		return q, err
	}
	for i, m := range slices.Backward(d.chat.Messages) {
		if m.Role == chat.Assistant {
			before, through := d.chat, d.chat
			before.Messages, through.Messages = d.chat.Messages[:i], d.chat.Messages[:i+1]
			if q.Prompt, err = template.Prompt(before); err != nil {
				return q, d.row.Bad(err)
			}
			q.DirectPrompt, q.ThinkingPrompt = template.SwitchedPrompts(before)
			full, _ := template.Render(through, false)
			for _, prompt := range []string{q.ThinkingPrompt, q.Prompt} {
				if prompt != "" && strings.HasPrefix(full, prompt) {
					q.Reply = full[len(prompt):]
				}
			}
			q.HasReasoning, q.ToolCalls, q.Tools = m.HasReasoning(), m.Calls(), d.chat.Tools
			q.Chat, q.Answer, q.PromptIDs = true, m.Content, t.Encode(nil, q.Prompt)
			return q, nil
		}
	}
	return q, d.row.Bad(errors.New("the chat has no assistant message"))
}
