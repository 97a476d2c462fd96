package chat

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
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

// utteranceRole returns the role of the speaker that a member such as "patient" or "assistant answer" is named after, or "".
func utteranceRole(words []string) string {
	switch {
	case len(words) == 1 && words[0] != "model" && words[0] != "speaker": // those hold names
		return roleNamed(words[0])
	case len(words) != 2 || !slices.Contains(utteranceWords, words[1]):
		return ""
	}
	switch speaker, noun := roleNamed(words[0]), words[1]; {
	case speaker == System && (noun == "utterance" || slices.Contains(replyKeys, noun)):
		return Assistant
	case speaker == Assistant && (noun == "input" || noun == "prompt" || noun == "instruction"): // what it was given
		return ""
	default:
		return speaker
	}
}

// findUtterance returns such a member of a turn. Beside "agent_reply" or "text", a member like "agent" holds only a name.
func findUtterance(turn gjson.Result, role string) (key string, text gjson.Result) {
	for name, value := range turn.ForEach {
		switch words := NameWords(name.Str); {
		case value.Type != gjson.String || utteranceRole(words) != role:
		case len(words) == 2:
			return name.Str, value
		case key == "" && !hasMember(turn, contentKeys...):
			key, text = name.Str, value
		}
	}
	return key, text
}

var turnNumber = lazyregexp.New(`^(?i:turn|round|message)?[ _-]?(\d+)$`)

// listNumberedTurns returns the members of an object such as {"turn_1": {...}, "turn_2": {...}} as a list, and any other value as it is.
func listNumberedTurns(v gjson.Result) gjson.Result {
	turns := map[int]string{}
	for key, turn := range v.ForEach {
		match := turnNumber.FindStringSubmatch(key.Str)
		if match == nil || !turn.IsObject() {
			return v
		}
		number, err := strconv.Atoi(match[1])
		if err != nil || turns[number] != "" {
			return v
		}
		turns[number] = turn.Raw
	}
	if len(turns) == 0 {
		return v
	}
	var list []string
	for _, number := range slices.Sorted(maps.Keys(turns)) {
		list = append(list, turns[number])
	}
	return gjson.Parse("[" + strings.Join(list, ",") + "]")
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
	if replyKey == "" || questionKey == "" && roleNamed(replyKey) != "" {
		replyKey, reply = findUtterance(turn, Assistant)
	}
	if questionKey == "" {
		questionKey, question = findUtterance(turn, User)
	}
	if questionKey == "" && replyKey != "" && roleNamed(replyKey) == "" && !hasMember(turn, roleKeys...) {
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
	var media string
	for _, key := range mediaFields {
		if value := turn.Get(key); value.Exists() {
			media += "," + quote(key) + ":" + value.Raw
		}
	}
	messages = append(messages, newMessage(User, quote(question.Str), media))
	if reply.Type == gjson.Null {
		return messages
	}
	var fields string // kept, so that a warning names those that the template leaves out
	if turn.IsObject() && !namesSpeakers(turn) {
		fields = otherMembers(turn, append([]string{questionKey, replyKey, System}, mediaFields...)...)
	}
	return append(messages, newMessage(Assistant, quote(reply.Str), fields))
}
