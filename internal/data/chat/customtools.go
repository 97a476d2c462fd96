package chat

import (
	"fmt"

	"github.com/tidwall/gjson"
)

// OpenAI's custom tools take free text. Chat templates know only functions, so that text becomes the argument "input".

// customCallAsFunction converts a call of a custom tool, and returns any other call as it is.
func customCallAsFunction(call gjson.Result) gjson.Result {
	if hasMember(call, "function") || !hasMember(call, "custom.name") {
		return call
	}
	return gjson.Parse(newCall(call.Get("id").Str, call.Get("custom.name").Str, customArguments(call.Get("custom"))))
}

func customArguments(call gjson.Result) string {
	return `{"input":` + quote(call.Get("input").String()) + "}"
}

// customToolAsFunction converts the definition of a custom tool, and returns any other as it is. A grammar describes the argument.
func customToolAsFunction(tool gjson.Result) gjson.Result {
	if tool.Get("type").Str != "custom" || hasMember(tool, "function", "parameters") || hasMember(tool, schemaNames...) {
		return tool
	}
	if inner := tool.Get("custom"); inner.IsObject() {
		tool = inner
	}
	input := `{"type":"string"}`
	if grammar := firstOf(tool, "format.definition", "format.grammar.definition"); grammar.Str != "" {
		input = `{"type":"string","description":` + grammar.Raw + "}"
	}
	return gjson.Parse(fmt.Sprintf(`{"name":%s,"description":%s,"parameters":{"type":"object","properties":{"input":%s},"required":["input"]}}`,
		quote(tool.Get("name").Str), quote(tool.Get("description").Str), input))
}
