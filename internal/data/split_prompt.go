package data

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// promptHasher identifies the prompt of a row, for the split and for a model's history. The result does not
// depend on the objective, the layout, the chat template or the fixed text of the prompts.
type promptHasher struct {
	fixed  wording
	common openings
	frames frames
	// continued counts the sampled chats that go on after a question. One that several share, such as a greeting, identifies none.
	continued map[content]int
	wholeRows bool // an environment gets all columns, so equal prompts may be different tasks
}

// promptID is what identifies the prompt of a row. It is zero for a row without one.
type promptID struct {
	splitKey uint64
	// trained has the question of each reply. scored has those of them that identify the row.
	trained, scored []content
	variant         promptVariant
}

// newPromptHasher examines the first rows, to learn what most of them share.
func (s *split) newPromptHasher(first documents) promptHasher {
	fixed := s.findWording(first, (*document).asChat)
	h := promptHasher{fixed: fixed, continued: map[content]int{}, wholeRows: s.corpus.settings.Environment}
	var requests []string
	h.common, _ = s.findOpenings(first, func(d *document) *document {
		bare := fixed.remove(d.asChat())
		turns := bare.turnList()
		for _, t := range turns[:max(len(turns)-1, 0)] {
			h.continued[t.question()]++
		}
		if all := bare.requests(); len(all) > 0 {
			requests = append(requests, all[0])
		}
		return bare
	})
	h.frames = findFrames(requests)
	return h
}

func (h promptHasher) identify(d *document) (id promptID) {
	if h.wholeRows {
		row := []content{{words: wordHash{}.with(gjson.Get(d.Row.JSON(), "@ugly").Raw).sum}}
		return promptID{trained: row, scored: row}
	}
	whole := d.asChat()
	if whole.Kind == rowdecode.PlainText {
		return id
	}
	bare := h.fixed.remove(whole)
	turns, worded := bare.turnList(), whole.turnList()
	requests := bare.requests()
	first := slices.IndexFunc(turns, func(t turn) bool { return t.prompt != 0 && h.continued[t.question()] < 2 })
	for i, t := range turns {
		if t.prompt == 0 && t.system == 0 {
			continue
		}
		// Another dataset may have the fixed text in its rows.
		questions := slices.Compact([]content{t.question(), {worded[i].question().words, t.system}})
		inputs := h.frames.inputs(t, requests[i])
		if request := trimClosingPunctuation(requests[i]); request != "" {
			loose := t.input(request)
			if !slices.Contains(inputs, loose) {
				inputs = append(inputs, loose)
			}
			if i == first && i == h.common.firstOwnTurn(turns) {
				id.variant = append(promptVariant{t.question()}, inputs...)
			}
		}
		id.trained = slices.Concat(id.trained, questions, inputs)
		if i == first || i == len(turns)-1 {
			id.scored = append(id.scored, questions...)
		}
		if i == first { // later requests depend on the chat so far
			id.scored = append(id.scored, inputs...)
			id.scored = append(id.scored, content{words: worded[i].whole}) // as a stage on plain text had it
		}
	}
	if whole.Kind == rowdecode.PromptCompletion { // its answer may continue the prompt's last word
		id.scored = append(id.scored, whole.asPlainText())
		id.trained = append(id.trained, whole.asPlainText())
	}
	if key, ok := h.common.keyOf(turns); ok {
		id.splitKey = key
	}
	return id
}

func (d *document) turnList() []turn {
	if d.hashedTurns != nil {
		return d.hashedTurns
	}
	return slices.Collect(d.turns)
}

// asChat returns d, or a copy in which a rendered chat is messages again, and an unanswered chat has an empty reply.
func (d *document) asChat() *document {
	messages := d.Chat.Messages
	if rendered := d.renderedChat(); rendered != "" {
		messages = chat.ParseChatML(rendered)
	} else if d.Kind != rowdecode.Conversation || endsWithTrainedReply(messages) {
		return d
	}
	if !endsWithTrainedReply(messages) {
		messages = append(slices.Clip(messages), chat.Message{Role: chat.Assistant})
	}
	other := *d
	other.Kind, other.Chat.Messages, other.hashedTurns = rowdecode.Conversation, messages, nil
	return &other
}

func endsWithTrainedReply(messages []chat.Message) bool {
	n := len(messages)
	return n > 0 && messages[n-1].Role == chat.Assistant && !messages[n-1].NoLoss
}

// renderedChat returns the text of a row that is in ChatML already, or "". The names of images are lost in such a text.
func (d *document) renderedChat() string {
	prompt := d.Prompt
	if d.Kind == rowdecode.Conversation {
		prompt, _, _ = onlyUserMessage(d.Chat.Messages)
	}
	switch {
	case d.images != nil || d.continued || d.more:
		return ""
	case d.Kind == rowdecode.PlainText && chat.IsChatML(d.Text):
		return d.Text
	case chat.IsChatML(prompt):
		return prompt + strings.TrimSpace(d.Text)
	}
	return ""
}
