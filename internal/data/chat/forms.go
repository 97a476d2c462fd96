package chat

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

const formsCorrection = "messages in other forms than role and content are read"

// The members in which a message may have its role and its content, in order of precedence.
var (
	roleKeys    = []string{"role", "from", "speaker", "sender", "author", "participant", "type", "user"}
	contentKeys = []string{"content", "value", "parts", "text", "message", "utterance", "refusal"}
)

// speakers are the names that dialogue datasets use in place of roles.
var speakers = map[string]string{
	"usr": User, "prompter": User, "customer": User, "client": User, "patient": User, "student": User, "seeker": User, "speaker": User,
	"sys": Assistant, "ai": Assistant, "chatbot": Assistant, "agent": Assistant, "counselor": Assistant, "therapist": Assistant,
	"doctor": Assistant, "teacher": Assistant, "tutor": Assistant, "supporter": Assistant, "listener": Assistant,
}

// Messages decides whether v is a chat or a part of one, and returns its messages with a known role and content,
// along with any for which IsUnsupportedItem is true.
// v may be a list of messages or turns, one of those, or the request or response of an API. Otherwise the result is nil.
func Messages(v gjson.Result) (messages []gjson.Result) {
	if v.Type != gjson.JSON {
		return nil
	}
	list, _ := openEnvelope(v)
	for _, converted := range convertItems(list.Array()) {
		if converted == nil {
			return nil
		}
		messages = append(messages, converted...)
	}
	return messages
}

// MayBeExamples reports whether the turns that Messages finds in v name no speaker, so that they may be unrelated.
func MayBeExamples(v gjson.Result) bool {
	first, _ := openEnvelope(v)
	if areRolePairs(first.Array()) {
		return false
	}
	if first.IsArray() {
		first = first.Get("0")
	}
	return convertMessage(first, System) == nil && !namesSpeakers(first)
}

// convertItems returns the messages of each item of a list, or nil for an item that is no message or turn.
func convertItems(items []gjson.Result) [][]gjson.Result {
	if areRolePairs(items) {
		return convertRolePairs(items)
	}
	// In task-oriented dialogues, such as MultiWOZ, the speaker "system" is the assistant.
	systemSpeaker := Assistant
	isAssistant := func(item gjson.Result) bool { return roleNamed(item.Get("speaker").Str) == Assistant }
	if len(items) > 0 && hasMember(items[0], "speaker") && slices.ContainsFunc(items, isAssistant) {
		systemSpeaker = System
	}
	converted := make([][]gjson.Result, len(items))
	for i, item := range items {
		if converted[i] = convertMessage(item, systemSpeaker); converted[i] == nil {
			converted[i] = convertTurn(item, i == 0)
		}
	}
	return converted
}

// areRolePairs reports whether most items are of the form ["user", "Hi"], and so no questions with their replies.
func areRolePairs(items []gjson.Result) bool {
	n := 0
	for _, item := range items {
		if item.IsArray() && roleNamed(item.Get("0").Str) != "" {
			n++
		}
	}
	return 2*n > len(items)
}

// convertRolePairs is convertItems for such a list.
func convertRolePairs(items []gjson.Result) [][]gjson.Result {
	converted := make([][]gjson.Result, len(items))
	for i, item := range items {
		if pair := item.Array(); len(pair) == 2 {
			converted[i] = convertMessage(gjson.Parse(`{"role":`+pair[0].Raw+`,"content":`+pair[1].Raw+"}"), System)
		}
	}
	return converted
}

func roleNamed(name string) string {
	name = strings.ToLower(strings.TrimSpace(name))
	return cmp.Or(roles[name], speakers[name])
}

// isStandard reports whether appendMessage reads an item as it is.
func isStandard(item gjson.Result) bool {
	if hasStandardPrefix(item.Raw) {
		return true
	} else if RoleOf(item) == "" {
		return false
	}
	return hasMember(item, "content", "value") || !hasMember(item, contentKeys...) && hasMember(item, toolCallsField, legacyCallField)
}

// hasStandardPrefix recognizes most messages by their start, {"role": "user", "content": ", without unescaping their text.
func hasStandardPrefix(raw string) bool {
	skip := func(tokens ...string) (found bool) {
		for _, token := range tokens {
			raw, found = strings.CutPrefix(strings.TrimLeft(raw, " \n"), token)
			if !found {
				break
			}
		}
		return found
	}
	return skip("{", `"role":`) && (skip(`"user"`) || skip(`"assistant"`) || skip(`"system"`)) && skip(",", `"content":`, `"`)
}

func hasMember(object gjson.Result, names ...string) bool {
	return firstOf(object, names...).Type != gjson.Null
}

// convertMessage returns the one message that item is, or none if it has nothing to train on. The result is nil for any other item.
func convertMessage(item gjson.Result, systemSpeaker string) []gjson.Result {
	if !item.IsObject() {
		return nil
	} else if isStandard(item) {
		return []gjson.Result{item}
	} else if messages := convertResponseItem(item); messages != nil {
		return messages
	}
	if inner := item.Get("message"); inner.IsObject() && isStandard(inner) { // an event of an agent's log
		return []gjson.Result{inner}
	} else if inner := item.Get("data"); inner.Get("type").Str != "" && inner.Get("type").Str == item.Get("type").Str { // LangChain
		item = inner
	}
	roleKey, name := findMember(item, roleKeys)
	contentKey, content := findMember(item, contentKeys)
	role := roleNamed(name.Str)
	switch {
	case contentKey == "parts" && hasMember(content, "0.functionResponse", "0.function_response"),
		contentKey == "parts" && roleKey == "" && content.Get("0.text").Exists() && len(item.Map()) == 1: // Gemini's role is optional
		role = User
	case role == System && strings.EqualFold(roleKey, "speaker"):
		role = systemSpeaker
	case role == "", roleKey == "type" && contentKey != "content":
		return nil
	case (role == Assistant || name.Str == legacyResultRole) && contentKey == "" && item.Get("content").Exists():
		return []gjson.Result{item} // appendMessage handles null content
	}
	if contentKey == "parts" && content.IsObject() {
		content = gjson.Parse("[" + content.Raw + "]")
	}
	if content.Type != gjson.String && !content.IsArray() {
		return nil
	}
	return []gjson.Result{newMessage(role, content.Raw, otherMembers(item, roleKey, contentKey))}
}

// unsupportedItems are the types of the Responses API's items that a chat template cannot print, without the suffix "_output".
var unsupportedItems = strings.Fields(`web_search_call file_search_call computer_call code_interpreter_call image_generation_call
	local_shell_call shell_call apply_patch_call tool_search_call tool_search program
	mcp_call mcp_list_tools mcp_approval_request mcp_approval_response item_reference compaction`)

// IsUnsupportedItem reports whether item has such a type. It is part of a chat, but makes its row bad.
func IsUnsupportedItem(item gjson.Result) bool {
	return slices.Contains(unsupportedItems, strings.TrimSuffix(item.Get("type").Str, "_output"))
}

// convertResponseItem reads the items without a role of OpenAI's Responses API.
func convertResponseItem(item gjson.Result) []gjson.Result {
	id := item.Get("call_id").Str
	callWith := func(arguments string) []gjson.Result {
		return []gjson.Result{newMessage(Assistant, `""`, `,"tool_calls":[`+newCall(id, item.Get("name").Str, arguments)+"]")}
	}
	switch kind := item.Get("type").Str; {
	case kind == "function_call" && hasMember(item, "name"):
		return callWith(cmp.Or(item.Get("arguments").Raw, "{}"))
	case kind == "custom_tool_call" && hasMember(item, "name"):
		return callWith(customArguments(item))
	case (kind == "function_call_output" || kind == "custom_tool_call_output") && hasMember(item, "output"):
		return []gjson.Result{newMessage(Tool, item.Get("output").Raw, `,"tool_call_id":`+quote(id))}
	case IsUnsupportedItem(item):
		return []gjson.Result{item} // the list is still a chat, and appendMessage reports the item
	case kind == "reasoning" && item.Get("summary").Exists():
		texts := item.Get("content.#.text").Array()
		if len(texts) == 0 {
			texts = item.Get("summary.#.text").Array()
		}
		if len(texts) == 0 { // it is encrypted
			return []gjson.Result{}
		}
		paragraphs := make([]string, len(texts))
		for i, text := range texts {
			paragraphs[i] = text.Str
		}
		return []gjson.Result{newMessage(Assistant, `""`, `,"type":"reasoning","reasoning_content":`+quote(strings.Join(paragraphs, "\n\n")))}
	}
	return nil
}

// findMember returns the first of the named members that is not null, in any case.
func findMember(object gjson.Result, names []string) (key string, value gjson.Result) {
	for own, member := range object.ForEach {
		i := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, own.Str) })
		if i >= 0 && member.Type != gjson.Null {
			key, value = own.Str, member
			names = names[:i]
		}
	}
	return key, value
}

// otherMembers prints the members that become a message's further fields, each after a comma.
func otherMembers(object gjson.Result, used ...string) string {
	var b strings.Builder
	used = append(used, "role", "from", "content", "value")
	for key, value := range object.ForEach {
		if !slices.Contains(used, key.Str) {
			b.WriteString("," + key.Raw + ":" + value.Raw)
		}
	}
	return b.String()
}

// newMessage takes the content as JSON, and fields as otherMembers prints them.
func newMessage(role, content, fields string) gjson.Result {
	return gjson.Parse(`{"role":"` + role + `","content":` + content + fields + "}")
}
