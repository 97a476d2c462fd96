package columns

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// TurnListNames are keys under which one chat keeps its turns, in whatever form.
var TurnListNames = []string{"messages", "conversation", "conversations", "conv", "dialog", "dialogue", "turns", "utterances", "chat", "history"}

// chatShape counts the sampled values of a column by what chat.Messages finds in them.
type chatShape struct {
	messages int // with named speakers
	turns    int // lists of questions with answers, which may also be separate examples
	asked    int // with a user's message
	answered int // with a reply after another role's message
	finished int // with such a reply at the end
}

func hasRole(role string) func(gjson.Result) bool {
	return func(m gjson.Result) bool { return chat.RoleOf(m) == role }
}

func (s *chatShape) add(v gjson.Result) {
	v = Parse(v)
	messages := chat.Messages(v)
	switch {
	case messages == nil:
		messages = Transcript(v.Str)
	case !chat.MayBeExamples(v):
		s.messages++
	case v.IsArray():
		s.turns++
	default:
		return
	}
	if slices.ContainsFunc(messages, hasRole(chat.User)) {
		s.asked++
	}
	start := slices.IndexFunc(messages, func(m gjson.Result) bool { return chat.RoleOf(m) == chat.User || chat.RoleOf(m) == chat.System })
	if start < 0 || !slices.ContainsFunc(messages[start:], hasRole(chat.Assistant)) {
		return
	}
	s.answered++
	if chat.RoleOf(messages[len(messages)-1]) == chat.Assistant {
		s.finished++
	}
}

func (c *column) chatShape() *chatShape {
	if c.chats == nil {
		c.chats = &chatShape{}
		for _, v := range c.filled {
			c.chats.add(v)
		}
	}
	return c.chats
}

func (c *column) isMajority(n int) bool { return 2*n > len(c.filled) }

// mayHoldTurns reports whether the values are lists that can be read as a chat or as separate questions.
func (c *column) mayHoldTurns() bool { return c.isMajority(c.chatShape().turns) }

// holdsMessages reports whether the values are messages, or turns under the name of a chat.
func (c *column) holdsMessages() bool {
	return c.isMajority(c.chatShape().messages) || c.mayHoldTurns() && c.hasWord(TurnListNames)
}

// holdsWholeChats reports whether most values have a question with its reply. Their last message may have any role.
func (c *column) holdsWholeChats() bool {
	return c.isMajority(c.chatShape().answered) && (c.holdsMessages() || !c.mayHoldTurns())
}

func (c *column) endsWithReply() bool {
	return c.holdsWholeChats() && c.isMajority(c.chatShape().finished)
}

// holdsRequests reports whether the values are messages that include the user's.
func (c *column) holdsRequests() bool { return c.holdsMessages() && c.isMajority(c.chatShape().asked) }

// holdsReplies reports whether the values are messages that include the assistant's, but not the user's.
func (c *column) holdsReplies() bool {
	return c.holdsMessages() && !c.holdsRequests() && !c.isChatSetting() &&
		c.most(func(v gjson.Result) bool { return slices.ContainsFunc(messagesOf(v), hasRole(chat.Assistant)) })
}

// mayContinuePrefill reports whether the values are responses of Anthropic's API, whose request may end with the start of the reply.
func (c *column) mayContinuePrefill() bool {
	return c.most(func(v gjson.Result) bool {
		return v.Get("stop_reason").Exists() || v.Get("message.stop_reason").Exists()
	})
}

func (c *column) holdsTools() bool { return c.most(chat.AreTools) }

// CanBeChat reports whether a column that ends the prompt needs no answer beside it.
func (t *Table) CanBeChat(path string) bool {
	c := t.items(eachOf(path)).column(WithoutStars(path))
	return c.holdsWholeChats() || c.mayHoldTurns() || c.holdsUtterances()
}

// guessChat is guess for supervised rows that are built around a column of messages. Its result is valid if found is set.
func (t *Table) guessChat(given Names) (g Guess, found bool) {
	chats := t.chatColumns(given)
	if chats == nil {
		return g, false
	}
	c := chats[0]
	others := slices.DeleteFunc(slices.Clone(t.columns), func(other *column) bool {
		return len(other.filled) == 0 || other.isWithin(c) || c.isWithin(other) ||
			other.outerList() != nil || slices.Contains(given.Columns(), other.path)
	})
	reply := findReply(c, others)
	if !isBuiltAround(c, reply, others) {
		return g, false
	}
	g = Guess{Names: given, Question: c.path, Sure: len(chats) == 1}
	if given.Prompt == nil {
		settings, context := t.besideChat(c, others)
		g.Prompt = slices.Concat(settings, context, []string{c.path})
		g.Sure = g.Sure && context == nil
	}
	label := slices.IndexFunc(others, func(other *column) bool {
		return other.parent == nil && other.rank(labelNames) >= 0 && other.kind() == words
	})
	switch unnamed := unnamedReply(c, others); {
	case reply != nil && (!c.endsWithReply() || reply.mayContinuePrefill()):
		g.Answers = []string{reply.path}
		if reply.holdsOnlyTextLists() && reply.kind() == sentences && reply.most(func(v gjson.Result) bool { return len(v.Array()) == 1 }) {
			g.Answers[0] += ".0"
		}
		g.Sure = false
		g.IsLog = true
	case given.Prompt != nil:
	case reply != nil || label >= 0:
		if reply == nil {
			reply = others[label]
		}
		other := g.Names
		other.Answers = []string{reply.path}
		g.offer(fmt.Sprintf("or to learn column %.40q from each chat", reply.path), other)
	case unnamed != nil:
		other := g.Names
		other.Answers = []string{unnamed.path}
		g.offer(fmt.Sprintf("or if column %.40q is the reply to the last message", unnamed.path), other)
		g.MayBeLog = true
	case t.each == nil && c.mayHoldTurns() && c.isList && c.hasSeveralItems():
		g.offer("or if the items are separate questions", t.guessItems(given, eachOf(c.path+"."+star), false).Names)
	}
	return g, true
}

// offer adds a second reading, so that the user must choose.
func (g *Guess) offer(condition string, other Names) {
	g.Other = &Reading{condition, other}
	g.Sure = false
}

// chatColumns returns the columns that may hold the chat of a row, the likeliest first.
func (t *Table) chatColumns(given Names) (chats []*column) {
	if given.Answers != nil || given.Rejected != "" {
		return nil
	}
	for _, c := range t.columns {
		if n := len(given.Prompt); n > 0 && c.path == given.Prompt[n-1] && (c.holdsRequests() || c.mayHoldTurns()) {
			return []*column{c}
		} else if n == 0 && c.holdsRequests() && c.outerList() == nil {
			chats = append(chats, c)
		}
	}
	slices.SortStableFunc(chats, func(a, b *column) int { return b.chatShape().answered - a.chatShape().answered })
	if len(chats) > 1 && slices.ContainsFunc(t.columns, (*column).holdsReplies) { // they answer the chat that is unfinished
		slices.SortStableFunc(chats, func(a, b *column) int { return a.chatShape().finished - b.chatShape().finished })
	}
	return chats
}

// isBuiltAround is false if the messages in c are one side of a pair, a prompt for GRPO, or the history of another question.
func isBuiltAround(c, reply *column, others []*column) bool {
	for _, other := range others {
		isQuestion := other.parent == nil && other.name != "instructions" && (other.rank(questionNames) >= 0 || other.name == "input") &&
			!other.holdsMessages() && !other.repeats(c)
		opensWithReply := func(v gjson.Result) bool { return slices.IndexFunc(messagesOf(v), hasRole(chat.Assistant)) == 0 }
		if other.hasWord(rejectedWords) && !other.holdsFlags() ||
			isQuestion && c.endsWithReply() && (reply != nil || c.most(opensWithReply)) {
			return false
		}
	}
	if reply == nil {
		return c.holdsWholeChats() && (c.path != TaskPrompts[0] || c.endsWithReply()) || c.mayHoldTurns()
	}
	_, side := sideOf(reply.path)
	return side == "" && (c.path != TaskPrompts[0] || reply.holdsMessages() || !slices.Contains(layoutAnswers, reply.path))
}

// Further names of a reply that stands beside its messages. A reference precedes a model's output.
var (
	referenceNames  = strings.Fields("reference gold golden expected")
	predictionNames = strings.Fields("prediction model_prediction predicted predict pred generation generated generated_text")
)

// unnamedReply returns the only column of prose beside chats that never end with a reply, or nil.
func unnamedReply(c *column, others []*column) *column {
	prose := slices.DeleteFunc(slices.Clone(others), func(other *column) bool {
		isInput := other.hasWord(inputNames) && other.rank([]string{"text", "content"}) < 0 || other.hasWord(questionNames) || other.isChatSetting()
		return other.parent != c.parent || !other.holdsStrings() || !other.holdsProse() || isInput || other.repeats(c)
	})
	if len(prose) != 1 || c.chatShape().finished > 0 {
		return nil
	}
	return prose[0]
}

// findReply returns the column that has the reply to the messages in c, or nil.
func findReply(c *column, others []*column) *column {
	// A trace often has its outcome in a column such as "outputs", so beside earlier replies only text counts.
	isCandidate := func(other *column) bool {
		return !other.isMetadata() && !other.holdsRequests() && (!c.holdsWholeChats() || other.parent == c.parent && other.holdsStrings())
	}
	isProseNamed := func(names []string) func(*column) bool {
		return func(other *column) bool {
			return other.rank(names) >= 0 && !c.endsWithReply() && other.holdsProse() && other.holdsStrings() && isCandidate(other)
		}
	}
	for _, matches := range []func(*column) bool{
		(*column).holdsReplies,
		func(other *column) bool { return other.rank(replyNames) >= 0 && isCandidate(other) },
		func(other *column) bool {
			asks := strings.HasSuffix(other.name, "_question") // as a judge's target_question does
			return other.hasWord(append([]string{"ideal", "assistant"}, replyNames...)) && !asks &&
				other.holdsProse() && other.holdsStrings() && isCandidate(other)
		},
		isProseNamed(referenceNames),
		isProseNamed(predictionNames),
		func(other *column) bool { // as in response.text
			return other.parent != nil && other.parent.rank(replyNames) >= 0 && other.rank([]string{"text", "content"}) >= 0 && other.holdsStrings()
		},
	} {
		for _, other := range others {
			if matches(other) && !other.hasParts && !other.isLastReplyOf(c) {
				return other
			}
		}
	}
	return nil
}

// isLastReplyOf reports whether most values only repeat the last reply of the row's chat.
func (c *column) isLastReplyOf(chats *column) bool {
	n := 0
	for i, v := range c.values {
		for _, m := range slices.Backward(messagesOf(chats.values[i])) {
			if chat.RoleOf(m) != chat.Assistant {
				continue
			}
			if v.Str != "" && strings.TrimSpace(v.Str) == strings.TrimSpace(firstOf(m, "content", "value").Str) {
				n++
			}
			break
		}
	}
	return c.isMajority(n) && !c.holdsLabels()
}

// besideChat returns the columns with the system prompt and tools of the chats in c, and those with what they are about.
func (t *Table) besideChat(c *column, others []*column) (settings, context []string) {
	for _, other := range others {
		switch {
		case other.isChatSetting(), other.holdsTools() && other.parent == c.parent:
			settings = append(settings, other.path)
		case other.parent == c.parent && other.rank(contextNames) >= 0 &&
			!other.holdsMessages() && other.holdsSentences() && !other.repeats(c):
			context = append(context, t.textPath(other))
		}
	}
	return settings, context
}

// textPath is contentPath, but selects the member "text" of retrieved passages, without their scores and links.
func (t *Table) textPath(c *column) string {
	if c.isList && slices.ContainsFunc(t.members(c), func(member *column) bool { return lastKey(member.path) == "text" }) {
		return c.path + ".text"
	}
	return t.contentPath(c)
}

// offerAsChat adds the reading of a list of separate questions as one chat, if it has that form.
func (t *Table) offerAsChat(g *Guess, each Each) {
	path := each.String()
	list := t.items(eachOf(path)).column(WithoutStars(path))
	other := Names{Instruction: g.Instruction, Image: g.Image}
	for _, prompt := range g.Prompt {
		if !strings.HasPrefix(prompt, path+".") {
			other.Prompt = append(other.Prompt, prompt)
		}
	}
	allAreTurns := list.chatShape().turns == len(list.filled)
	if allAreTurns && list.hasSeveralItems() && len(g.Prompt) == len(other.Prompt)+1 && !t.HasOneRow() {
		other.Prompt = append(other.Prompt, path)
		g.offer("or if the items are the turns of one chat", other)
	}
}

// IsReply reports whether a column of this name usually holds the reply to a prompt.
func IsReply(column string) bool { return ContainsFold(replyNames, column) }

func (t *Table) hasTools() bool {
	return slices.ContainsFunc(t.members(nil), func(c *column) bool { return c.path == "tools" || c.holdsTools() })
}

// optionsBeside returns the columns that are read with the messages at path, as their system prompt or tools.
func (t *Table) optionsBeside(path string) (options []string) {
	for _, c := range t.columns {
		key := lastKey(c.path)
		isOption := ContainsFold(chat.OptionalColumns, key) || key == "instructions" && lastKey(path) == "input"
		if isOption && (c.parent == nil || c.parent.path+"."+lastKey(path) == path) {
			options = append(options, c.path)
		}
	}
	return options
}
