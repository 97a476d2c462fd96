package data

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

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
	return QuestionReader{}.Read(ctx, s, t)
}

// QuestionReader is Questions with options.
type QuestionReader struct {
	Style chat.Style
	// Unanswered also accepts rows without an answer, and chats that do not end with one.
	Unanswered bool
}

// Read streams the questions of s.Path.
func (r QuestionReader) Read(ctx context.Context, s Settings, t *tokenizer.Tokenizer) iter.Seq2[Question, error] {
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
		c.expectQuestions(r.Unanswered)
		err = c.each(ctx, func(d *document) error {
			q, err := r.question(c, d, t)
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

// expectQuestions replaces the plain-text layout with those of common task files.
func (x *decoder) expectQuestions(unanswered bool) {
	x.wholeRows, x.unanswered = true, unanswered
	x.layouts = slices.DeleteFunc(x.layouts, func(l layout) bool { return l.name == "text" })
	x.addTaskLayouts("answer")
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
	if unanswered {
		x.addTaskLayouts()
	}
}

// addTaskLayouts accepts a prompt or question column beside the given ones.
func (x *decoder) addTaskLayouts(beside ...string) {
	for _, prompt := range []string{"prompt", "question"} {
		l := layout{prompt + "_answer", append([]string{prompt}, beside...), func(d *document) error { return x.decodeTaskRow(d, prompt) }}
		x.layouts, x.columns = append(x.layouts, l), append(x.columns, l.columns...)
	}
}

func (x *decoder) decodeTaskRow(d *document, prompt string) error {
	if hasMessageKeys(chat.EmbeddedJSON(x.cells.Get(prompt)).Get("0")) {
		return x.decodeMessages(d, prompt)
	}
	return x.decodeColumns(d, prompt, "answer")
}

// question is the one way from a row to its prompt. It uses the decoder and the rendering of training.
func (r QuestionReader) question(c *corpus, d *document, t *tokenizer.Tokenizer) (Question, error) {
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
	messages := d.chat.Messages
	if r.Unanswered && messages[len(messages)-1].Role != chat.Assistant {
		messages = append(messages, chat.Message{Role: chat.Assistant})
	}
	_, choices := c.cells.Find("choices")
	r.Style.Choices = r.Style.Scored && !chat.IsEmpty(choices)
	for i, m := range slices.Backward(messages) {
		if m.Role == chat.Assistant {
			d.chat.Messages = messages[:i+1]
			split, err := template.Question(d.chat, r.Style)
			if err != nil {
				return q, d.row.Bad(err)
			}
			q.Prompt, q.Reply, q.DirectPrompt, q.ThinkingPrompt = split.Prompt+split.Preamble, split.Reply, split.Direct, split.Thinking
			q.PromptIDs = t.Encode(t.Encode(nil, split.Prompt), split.Preamble) // separately, as in training
			q.Chat, q.Answer, q.HasReasoning, q.ToolCalls, q.Tools = true, m.Content, m.HasReasoning(), m.Calls(), d.chat.Tools
			return q, nil
		}
	}
	return q, d.row.Bad(errors.New("the chat has no assistant message"))
}
