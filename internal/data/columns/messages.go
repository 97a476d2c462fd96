package columns

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

func newMessage(role, content string) gjson.Result {
	return gjson.Parse(fmt.Sprintf(`{"role":%q,"content":%s}`, role, jsonString(content).Raw))
}

// messagesOf is chat.Messages for a value that may be stored in a string.
func messagesOf(v gjson.Result) []gjson.Result { return chat.Messages(Parse(v)) }

// CallMessage returns the assistant's message for a list of calls with "name" and "arguments", or nil.
func CallMessage(v gjson.Result) []gjson.Result {
	calls := Parse(v).Array()
	if len(calls) == 0 || slices.ContainsFunc(calls, func(c gjson.Result) bool {
		return firstOf(c, "name").Str == "" ||
			!c.Get("arguments").Exists()
	}) {
		return nil
	}
	return []gjson.Result{gjson.Parse(`{"role":"assistant","content":"","tool_calls":` + jsonList(calls).Raw + "}")}
}

// speaker matches the start of a turn. Inside a line, only "### Human:" is one.
var speaker = lazyregexp.New(`(?:^\s*|\n|### )(Human|Assistant):`)

// IsTranscript reports whether text is a chat such as "Human: ...\n\nAssistant: ...".
func IsTranscript(text string) bool {
	return strings.HasPrefix(strings.TrimLeft(text, " \r\n#"), "Human:") &&
		(strings.Contains(text, "\nAssistant:") || strings.Contains(text, "### Assistant:"))
}

// Transcript returns the messages of such a text, or nil. An empty last turn only asks for the reply.
func Transcript(text string) (messages []gjson.Result) {
	if !IsTranscript(text) {
		return nil
	}
	turns := speaker.FindAllStringSubmatchIndex(text, -1)
	for i, at := range turns {
		role, end := chat.Assistant, len(text)
		if text[at[2]] == 'H' {
			role = chat.User
		}
		if i+1 < len(turns) {
			end = turns[i+1][0]
		}
		if content := strings.TrimSpace(text[at[1]:end]); content != "" || end < len(text) {
			messages = append(messages, newMessage(role, content))
		}
	}
	return messages
}

// joinChat prints a list of parts as one list of messages. A text before messages starts their first user
// message. One after them ends the last message if that is the user's, and is otherwise a new one.
func joinChat(parts gjson.Result) (gjson.Result, error) {
	if messagesOf(parts) != nil || CallMessage(parts) != nil {
		parts = jsonList([]gjson.Result{parts})
	}
	isUser := func(m gjson.Result) bool { return chat.RoleOf(m) == chat.User }
	var all, texts []gjson.Result
	for _, part := range parts.Array() {
		messages := Transcript(part.Str)
		if part.Type == gjson.JSON {
			if messages = CallMessage(part); messages == nil {
				messages = messagesOf(part)
			}
		}
		switch first := slices.IndexFunc(messages, isUser); {
		case chat.IsEmpty(part), chat.AreTools(part): // the decoder passes tools beside the messages
		case messages == nil && part.Type == gjson.JSON:
			return part, fmt.Errorf("%.60s is no list of messages with known roles", part.Raw)
		case messages == nil:
			texts = append(texts, jsonString(scalarText(part)))
		case texts != nil && first >= 0:
			messages[first], texts = extendMessage(messages[first], paragraphs(jsonList(texts))+"\n\n", ""), nil
		}
		all = append(all, messages...)
	}
	if n, rest := len(all), paragraphs(jsonList(texts)); rest != "" && n > 0 && isUser(all[n-1]) {
		all[n-1] = extendMessage(all[n-1], "", "\n\n"+rest)
	} else if rest != "" {
		all = append(all, newMessage(chat.User, rest))
	}
	return jsonString(jsonList(all).Raw), nil
}

// extendMessage puts text around the content of a message, which may be a list of parts.
func extendMessage(m gjson.Result, before, after string) gjson.Result {
	content := firstOf(m, "content", "value")
	extended := jsonString(before + content.String() + after)
	part := gjson.Parse(`{"type":"text","text":` + jsonString(before+after).Raw + "}")
	if content.IsArray() && before != "" {
		extended = jsonList(append([]gjson.Result{part}, content.Array()...))
	} else if content.IsArray() {
		extended = jsonList(append(content.Array(), part))
	}
	return replaceMembers(m, extended.Raw, "content", "value")
}

// replaceMembers returns an object in which the named members have another JSON value.
func replaceMembers(object gjson.Result, value string, names ...string) gjson.Result {
	var members []string
	for key, member := range object.ForEach {
		if slices.Contains(names, key.Str) {
			member.Raw = value
		}
		members = append(members, key.Raw+":"+member.Raw)
	}
	return gjson.Parse("{" + strings.Join(members, ",") + "}")
}

var (
	pythonType  = lazyregexp.New(`^\w+`)
	schemaTypes = map[string]string{"str": "string", "int": "integer", "float": "number", "bool": "boolean", "list": "array", "tuple": "array", "set": "array", "dict": "object"}
)

// ToolSchemas rewrites xLAM's tools, which list their parameters with Python's types, to the JSON Schema
// that clients send to a served model. Other tools stay as they are.
func ToolSchemas(v gjson.Result) gjson.Result {
	if v = Parse(v); !v.IsArray() {
		return v
	}
	tools := v.Array()
	for i, tool := range tools {
		parameters := firstOf(tool, "parameters")
		if !parameters.IsObject() || parameters.Get("type").Type == gjson.String ||
			parameters.Get("properties").IsObject() && parameters.Get("properties.type").Str == "" {
			continue
		}
		var properties []string
		var required []gjson.Result
		for name, p := range parameters.ForEach {
			kind := strings.ToLower(p.Get("type").Str)
			if !strings.Contains(kind, "optional") && !strings.Contains(kind, "default") && p.Get("required").Type != gjson.False {
				required = append(required, name)
			}
			if kind = schemaTypes[pythonType.FindString(kind)]; kind != "" {
				p = replaceMembers(p, jsonString(kind).Raw, "type")
			}
			properties = append(properties, name.Raw+":"+p.Raw)
		}
		tools[i] = replaceMembers(tool,
			`{"type":"object","properties":{`+strings.Join(properties, ",")+`},"required":`+jsonList(required).Raw+"}", "parameters")
	}
	return jsonList(tools)
}
