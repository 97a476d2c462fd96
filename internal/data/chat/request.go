package chat

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

type jsonObject = map[string]any

// Detach returns a copy of h with other messages, such as the unescaped ones. It shares no memory with them.
func (h *History) Detach(messages []Message) StoredHistory {
	detached := *h
	detached.conversation.Messages = messages
	return StoredHistory{h.Template, detached.Encode()}
}

// RequestMessages returns the messages in the form of OpenAI's API. imageURLs has one URL for each image or video.
func (h *History) RequestMessages(imageURLs []string) (json.RawMessage, error) {
	var messages []jsonObject
	var unanswered []string // the ids of the latest calls
	for i, m := range h.conversation.Messages {
		message := jsonObject{"role": m.Role, "content": m.Content}
		if n := m.Images(); n > 0 {
			message["content"] = m.requestParts(imageURLs[:n])
			imageURLs = imageURLs[n:]
		}
		if m.callsTools() {
			message[toolCallsField], unanswered = m.requestCalls(i)
		}
		if m.Role == Tool {
			message["tool_call_id"] = cmp.Or(cmp.Or(unanswered...), callID(i, 0))
			unanswered = unanswered[min(1, len(unanswered)):]
		}
		for _, name := range []string{"name", "tool_call_id", reasoningField} {
			if value := gjson.Parse(m.field(name)).Str; value != "" {
				message[name] = value
			}
		}
		if reasoning, ok := message[reasoningField]; ok {
			message["reasoning"] = reasoning // the only name that Ollama reads
		}
		messages = append(messages, message)
	}
	return json.Marshal(messages)
}

func (m Message) requestParts(imageURLs []string) (parts []jsonObject) {
	for part, isImage := range m.Parts() {
		if isImage {
			kind := "image_url"
			if IsVideoName(part) {
				kind = "video_url"
			}
			parts = append(parts, jsonObject{"type": kind, kind: jsonObject{"url": imageURLs[0]}})
			imageURLs = imageURLs[1:]
		} else if part != "" {
			parts = append(parts, jsonObject{"type": "text", "text": part})
		}
	}
	return parts
}

// requestCalls gives each call an id, and its arguments as a string, as the API requires.
func (m Message) requestCalls(message int) (calls []jsonObject, ids []string) {
	for i, call := range gjson.Parse(m.field(toolCallsField)).Array() {
		function := innerFunction(call)
		ids = append(ids, cmp.Or(call.Get("id").Str, callID(message, i)))
		calls = append(calls, jsonObject{"id": ids[i], "type": "function", "function": jsonObject{
			"name": function.Get("name").Str, "arguments": cmp.Or(function.Get("arguments").String(), "{}"),
		}})
	}
	return calls, ids
}

func callID(message, call int) string { return fmt.Sprintf("call_%d_%d", message, call) }

// innerFunction returns the function of a tool or a call, which may lack that level.
func innerFunction(v gjson.Result) gjson.Result {
	if function := v.Get("function"); function.IsObject() {
		return function
	}
	return v
}

// RequestTools returns the tools in the form of OpenAI's API, or nil.
func (h *History) RequestTools() json.RawMessage {
	var list []string
	for _, tool := range gjson.Parse(h.conversation.Tools).Array() {
		list = append(list, wrapFunction(innerFunction(tool).Raw))
	}
	if list == nil {
		return nil
	}
	return json.RawMessage("[" + strings.Join(list, ",") + "]")
}

// withTrainedTools adds the tools to a request's template variables if a server would print them differently.
// llama-server and vLLM rebuild each schema in the field "tools", but pass a variable of that name on unchanged.
func (h *History) withTrainedTools(variables map[string]json.RawMessage) map[string]json.RawMessage {
	for _, tool := range gjson.Parse(h.conversation.Tools).Array() {
		if !hasKeysInOrder(tool, "type", "function") || !hasKeysInOrder(innerFunction(tool), "name", "description", "parameters") {
			variables["tools"] = json.RawMessage(h.conversation.Tools)
		}
	}
	return variables
}

func hasKeysInOrder(object gjson.Result, keys ...string) bool {
	return slices.EqualFunc(object.Get("@keys").Array(), keys, func(got gjson.Result, want string) bool { return got.Str == want })
}

// RequestVariables returns the chat_template_kwargs that a client must send: the row's own, any unusual tools, and the
// thinking mode unless the model was trained only in that one, which is then the server's to set.
func (h *History) RequestVariables() map[string]json.RawMessage {
	return h.withTrainedTools(h.variablesBeyond(h.Template.Thinking()))
}

// AllVariables returns the row's template variables and its thinking mode.
func (h *History) AllVariables() map[string]json.RawMessage { return h.variablesBeyond("") }

func (h *History) variablesBeyond(serverMode Thinking) map[string]json.RawMessage {
	variables := map[string]json.RawMessage{}
	if (h.mode == ThinkingOn || h.mode == ThinkingOff) && h.mode != serverMode && h.Template.SwitchesThinking() {
		variables[thinkingVariable] = json.RawMessage(h.mode)
	}
	for _, f := range h.conversation.Variables {
		variables[f.Name] = json.RawMessage(f.JSON)
	}
	return variables
}

// VariablesJSON returns the template variables other than the thinking mode as a JSON object, or "" if there are none.
func (c Conversation) VariablesJSON() string {
	variables := map[string]json.RawMessage{}
	for _, f := range c.Variables {
		if f.Name != thinkingVariable {
			variables[f.Name] = json.RawMessage(f.JSON)
		}
	}
	if len(variables) == 0 {
		return ""
	}
	text, _ := json.Marshal(variables) // the values were parsed from JSON
	return string(text)
}

// ListsTools reports whether a request for c has the field "tools".
func (c Conversation) ListsTools() bool { return !IsEmpty(gjson.Parse(c.Tools)) }

// WithStubReply replaces the last message by a short one that selects the same thinking mode.
func (c Conversation) WithStubReply() Conversation {
	last := len(c.Messages) - 1
	reply, stub := c.Messages[last], Message{Role: Assistant}
	if reply.Content != "" || reply.callsTools() {
		stub.Content = "A"
	}
	if reply.HasReasoning() {
		stub.Extra = []Field{ReasoningField("R")}
	}
	c.Messages = append(c.Messages[:last:last], stub)
	return c
}
