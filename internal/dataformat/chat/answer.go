package chat

import (
	"cmp"
	"strings"

	"github.com/tidwall/gjson"
)

// Calls returns the tool calls of a normalized message as a JSON list of objects with "name" and
// "arguments", or "" if it has none.
func (m Message) Calls() string {
	field := legacyCallField
	if m.callsTools() {
		field = toolCallsField
	}
	var calls []string
	for _, call := range items(gjson.Parse(m.field(field))) {
		if function := EmbeddedJSON(call.Get("function")); function.IsObject() {
			call = function
		}
		if !IsEmpty(call) {
			arguments := cmp.Or(EmbeddedJSON(call.Get("arguments")).Raw, "{}")
			calls = append(calls, `{"name":`+quote(callName(call))+`,"arguments":`+arguments+`}`)
		}
	}
	if calls == nil {
		return ""
	}
	return "[" + strings.Join(calls, ",") + "]"
}
