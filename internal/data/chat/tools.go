package chat

import (
	"errors"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// legacyCallField holds a single call in OpenAI's older form.
const legacyCallField = "function_call"

// legacyResultRole is the role of that call's result, whose content may be null.
const legacyResultRole = "function"

// schemaNames are Anthropic's and MCP's names for a tool's "parameters".
var schemaNames = []string{"input_schema", "inputSchema"}

var errCall = errors.New(`a tool call is not a JSON object like {"name": ..., "arguments": {...}}`)

// items returns the elements of a list, or a value that is no list by itself.
// Either may be JSON in a string.
func items(v gjson.Result) []gjson.Result {
	list := EmbeddedJSON(v).Array()
	for i := range list {
		list[i] = EmbeddedJSON(list[i])
	}
	return list
}

// mapList rewrites the items of list. It returns list itself if none changes,
// because the JSON text is hashed.
func mapList(list string, rewrite func(gjson.Result) (string, error)) (string, error) {
	parsed := gjson.Parse(list)
	elements, changed := parsed.Array(), !parsed.IsArray()
	if changed {
		elements = items(parsed)
	}
	out := make([]string, len(elements))
	for i, e := range elements {
		var err error
		if out[i], err = rewrite(EmbeddedJSON(e)); err != nil {
			return "", err
		}
		changed = changed || out[i] != e.Raw
	}
	if !changed {
		return list, nil
	}
	return "[" + strings.Join(out, ",") + "]", nil
}

// replaceMember returns an object in which the member old has another name and
// value. An empty value removes it.
func replaceMember(object gjson.Result, old, name, value string) string {
	var members []string
	for key, member := range object.ForEach {
		if key.Str != old {
			members = append(members, key.Raw+":"+member.Raw)
		} else if value != "" {
			members = append(members, quote(name)+":"+value)
		}
	}
	return "{" + strings.Join(members, ",") + "}"
}

func isTool(v gjson.Result) bool {
	return v.IsObject() && firstOf(v, "name", "function", "custom.name").Type != gjson.Null
}

func wrapFunction(function string) string { return `{"type":"function","function":` + function + `}` }

// newCall prints a call in OpenAI's form. It takes the arguments as JSON.
func newCall(id, name, arguments string) string {
	return `{"id":` + quote(id) + `,"type":"function","function":{"name":` + quote(name) + `,"arguments":` + arguments + "}}"
}

// addCalls appends a call or a list of calls to the message's tool_calls.
func (m *Message) addCalls(v gjson.Result) error {
	var calls []string
	for _, call := range items(gjson.Parse(m.field(toolCallsField))) {
		if !IsEmpty(call) {
			calls = append(calls, call.Raw)
		}
	}
	for _, call := range items(v) {
		switch {
		case !call.IsObject():
			return errCall
		case call.Get("function").Exists():
			calls = append(calls, call.Raw)
		default:
			calls = append(calls, wrapFunction(call.Raw))
		}
	}
	if len(calls) == 0 {
		return errCall
	}
	m.setField(toolCallsField, "["+strings.Join(calls, ",")+"]")
	return nil
}

// normalizeCall returns a call as {"type": "function", "function": {"name":
// ..., "arguments": {...}}}, unless the template prints it correctly as it is.
func (d dialect) normalizeCall(call gjson.Result) (string, error) {
	if !call.IsObject() {
		return "", errCall
	}
	call = customCallAsFunction(call)
	member := call.Get("function")
	if member.Type == gjson.Null {
		function, err := d.normalizeArguments(call)
		if !d.bareCalls && call.Get("name").Exists() {
			function = wrapFunction(function)
		}
		return function, err
	}
	function, err := d.normalizeArguments(EmbeddedJSON(member))
	if function == member.Raw || err != nil {
		return call.Raw, err
	}
	return replaceMember(call, "function", "function", function), nil
}

func (d dialect) normalizeArguments(function gjson.Result) (string, error) {
	if !function.IsObject() {
		return "", errCall
	}
	names := []string{"arguments", "parameters", "args", "input"}
	i := slices.IndexFunc(names, func(name string) bool { return function.Get(name).Exists() })
	if i < 0 {
		return function.Raw, nil
	}
	written := function.Get(names[i])
	arguments := written
	if inner := EmbeddedJSON(arguments); inner.Type == gjson.String && EmbeddedJSON(inner).IsObject() {
		arguments = inner // possibly encoded twice
	}
	text := strings.TrimSpace(arguments.Str)
	if arguments.Type == gjson.String {
		switch parsed := EmbeddedJSON(arguments); {
		case text == "" || text == "null" && !d.stringArguments:
			arguments = gjson.Parse("{}")
		case d.stringArguments:
		case parsed.Type == gjson.JSON:
			arguments = parsed
		case text[0] == '{':
			return "", errors.New("the arguments of a tool call are not valid JSON")
		}
	}
	if i == 0 && arguments.Raw == written.Raw {
		return function.Raw, nil
	}
	return replaceMember(function, names[i], "arguments", arguments.Raw), nil
}

// areNormalTools recognizes, without parsing them, most lists that normalizeTool
// would not change: no JSON in strings, and a function object in each item.
func areNormalTools(list string) bool {
	if strings.Contains(list, `"{`) || strings.Contains(list, `\"`) ||
		slices.ContainsFunc(schemaNames, func(name string) bool { return strings.Contains(list, name) }) {
		return false
	}
	depth, tools, functions := 0, 0, 0
	for i := 0; i < len(list); i++ {
		switch list[i] {
		case '{', '[':
			if depth++; depth == 2 {
				tools++
			}
		case '}', ']':
			depth--
		case '"':
			if depth == 2 && strings.HasPrefix(list[i:], `"function":`) &&
				strings.HasPrefix(strings.TrimLeft(list[i+len(`"function":`):], " "), "{") {
				functions++
			}
			i += 1 + strings.IndexByte(list[i+1:], '"')
		}
	}
	return tools == functions
}

// normalizeTool returns a tool as {"type": "function", "function": {"name": ...,
// "parameters": {...}}}. Other kinds of tools stay as they are.
func (d dialect) normalizeTool(tool gjson.Result) (string, error) {
	if !tool.IsObject() {
		return tool.Raw, nil
	}
	tool = customToolAsFunction(tool)
	if member := tool.Get("function"); member.Type != gjson.Null {
		if function := parseParameters(EmbeddedJSON(member)); function != member.Raw {
			return replaceMember(tool, "function", "function", function), nil
		}
		return tool.Raw, nil
	}
	if kind := tool.Get("type"); d.bareTools || !tool.Get("name").Exists() || kind.Exists() && kind.Str != "function" {
		return parseParameters(tool), nil
	} else if kind.Exists() {
		tool = gjson.Parse(replaceMember(tool, "type", "", ""))
	}
	return wrapFunction(parseParameters(tool)), nil
}

// parseParameters parses a function's schema if it is JSON in a string, and gives it its usual name.
func parseParameters(function gjson.Result) string {
	for _, name := range schemaNames {
		if schema := EmbeddedJSON(function.Get(name)); function.IsObject() && schema.IsObject() && !function.Get("parameters").Exists() {
			return replaceMember(function, name, "parameters", schema.Raw)
		}
	}
	if written := function.Get("parameters"); function.IsObject() && written.Type == gjson.String && EmbeddedJSON(written).IsObject() {
		return replaceMember(function, "parameters", "parameters", EmbeddedJSON(written).Raw)
	}
	return function.Raw
}
