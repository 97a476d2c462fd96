package columns

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// This file reads chats that are plain lists of texts, as those of UltraChat and LIMA are.

// alternating returns a list of texts as messages of the user and the assistant in turn.
func alternating(v gjson.Result) (gjson.Result, error) {
	if !isTextList(v) {
		return v, fmt.Errorf("%.60s is no list of texts", v.Raw)
	}
	messages := v.Array()
	for i, text := range messages {
		messages[i] = newMessage([]string{chat.User, chat.Assistant}[i%2], text.Str)
	}
	return jsonList(messages), nil
}

// dialogueNames omits "turns" and "history", which often list only the user's texts.
var dialogueNames = strings.Fields("conversation dialog dialogue chat message utterance")

// holdsUtterances reports whether the values are such lists: by the column's name, or because longer texts follow questions.
func (c *column) holdsUtterances() bool {
	if !c.most(func(v gjson.Result) bool {
		return isTextList(v) && len(v.Array()) > 1 && hasSentences(v) && !Parse(v.Get("0")).IsObject()
	}) {
		return false
	}
	return c.rank(dialogueNames) >= 0 || c.most(func(v gjson.Result) bool {
		var sides [2]strings.Builder
		texts := v.Array()
		for i, text := range texts {
			sides[i%2].WriteString(text.Str)
		}
		asks := func(side int) int {
			return strings.Count(sides[side].String(), "?") + strings.Count(sides[side].String(), "？")
		}
		return len(texts)%2 == 0 && asks(0) > asks(1) && sides[1].Len() > sides[0].Len()
	})
}

// guessUtterances is guess for rows with such a list and no other answer. Only the user can confirm who speaks.
func (t *Table) guessUtterances(given Names) (g Guess, found bool) {
	if n := len(given.Prompt); n > 0 {
		return Guess{Names: given, Question: given.Prompt[n-1], Sure: true}, t.column(given.Prompt[n-1]).holdsUtterances()
	}
	i := slices.IndexFunc(t.columns, func(c *column) bool { return c.outerList() == nil && c.holdsUtterances() })
	if i < 0 {
		return g, false
	}
	g = Guess{Names: given, Question: t.columns[i].path}
	g.Prompt = t.PromptOf(g.Question)
	return g, true
}

// NeedsMapping reports whether a column that a layout would read as messages has plain texts, or objects with further columns.
func (t *Table) NeedsMapping(path string) bool {
	c := t.column(path)
	return c.holdsUtterances() || c.most(gjson.Result.IsObject) && !c.holdsMessages()
}
