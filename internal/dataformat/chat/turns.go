package chat

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// The members of a turn that has both a question and its reply. Separate examples have the latter two as well.
var (
	userKeys      = []string{"user", "human", "usr"}
	assistantKeys = []string{"assistant", "gpt", "bot"}
	questionKeys  = slices.Concat(userKeys, []string{"input", "question", "query", "prompt", "instruction"})
	replyKeys     = slices.Concat(assistantKeys, []string{"output", "answer", "response", "reply", "completion", "ai", "agent", "sys"})
)

// utteranceWords may follow a speaker in the name of a member, as in user_message.
var utteranceWords = slices.Concat(strings.Fields("message msg text content utterance turn request"), questionKeys, replyKeys)

// findUtterance returns the first text that is named after a speaker with that role, such as "patient" or "assistant answer".
func findUtterance(turn gjson.Result, role string) (key string, text gjson.Result) {
	for name, value := range turn.ForEach {
		words := NameWords(name.Str)
		if value.Type != gjson.String || len(words) == 0 || len(words) > 2 {
			continue
		}
		speaker := roleNamed(words[0])
		if len(words) == 1 && (words[0] == "model" || words[0] == "speaker") { // they hold names
			continue
		} else if len(words) == 2 && !slices.Contains(utteranceWords, words[1]) {
			continue
		}
		switch last := words[len(words)-1]; {
		case speaker == System && (last == "utterance" || slices.Contains(replyKeys, last)):
			speaker = Assistant
		case speaker == Assistant && (last == "input" || last == "prompt" || last == "instruction"): // what it was given
			continue
		}
		if speaker == role {
			return name.Str, value
		}
	}
	return "", gjson.Result{}
}

// namesSpeakers reports whether a turn is of the form {"user": ..., "assistant": ...}.
func namesSpeakers(turn gjson.Result) bool {
	key, _ := findMember(turn, userKeys)
	return key != ""
}

// convertTurn returns the messages of a question with its reply, or nil. The first turn may have the system prompt.
func convertTurn(turn gjson.Result, isFirst bool) (messages []gjson.Result) {
	questionKey, question := findMember(turn, questionKeys)
	replyKey, reply := findMember(turn, replyKeys)
	if questionKey == "" {
		questionKey, question = findUtterance(turn, User)
	}
	if replyKey == "" {
		replyKey, reply = findUtterance(turn, Assistant)
	}
	if questionKey == "" && !hasMember(turn, roleKeys...) {
		questionKey, question = findMember(turn, []string{"utterance", "message", "request"})
	}
	if pair := turn.Array(); len(pair) == 2 {
		question, reply = pair[0], pair[1]
	}
	if question.Type != gjson.String || reply.Type != gjson.String && (isFirst || reply.Type != gjson.Null) {
		return nil
	}
	if system := turn.Get(System); isFirst && system.Str != "" {
		messages = append(messages, newMessage(System, system.Raw, ""))
	}
	messages = append(messages, newMessage(User, quote(question.Str), ""))
	if reply.Type == gjson.Null {
		return messages
	}
	var fields string // kept, so that a warning names those that the template leaves out
	if turn.IsObject() && !namesSpeakers(turn) {
		fields = otherMembers(turn, questionKey, replyKey, System)
	}
	return append(messages, newMessage(Assistant, quote(reply.Str), fields))
}
