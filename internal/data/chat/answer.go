package chat

import (
	"cmp"
	"strings"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/jinja"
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
		call = customCallAsFunction(call)
		if function := EmbeddedJSON(call.Get("function")); function.IsObject() {
			call = function
		}
		if !IsEmpty(call) {
			arguments := cmp.Or(EmbeddedJSON(call.Get("arguments")).Raw, call.Get("input").Raw, "{}")
			calls = append(calls, `{"name":`+quote(callName(call))+`,"arguments":`+arguments+`}`)
		}
	}
	if calls == nil {
		return ""
	}
	return "[" + strings.Join(calls, ",") + "]"
}

// JSONAnswerCorrection names the reading of JSONText. Earlier releases rejected or skipped such rows.
const JSONAnswerCorrection = "an answer that is an object or a list is trained as JSON"

var toJSON = sync.OnceValue(func() *jinja.Template {
	template, _ := jinja.CompileRow("{{ value | tojson }}") // valid
	return template
})

// JSONText prints a value as the filter tojson does, so that its spacing does not depend on the file.
func JSONText(v gjson.Result) (string, error) {
	value, err := jinja.FromJSON(v)
	if err != nil {
		return "", err
	}
	return toJSON().Render(map[string]jinja.Value{"value": value}, nil)
}

// isRecord distinguishes an object that is an answer from one that wraps a message's text or calls.
func isRecord(content gjson.Result) bool {
	return content.IsObject() && !firstOf(content, "parts", toolCallsField).Exists() && content.Get("type").Str != "text" &&
		!(content.Get("text").Exists() && len(content.Map()) == 1)
}
