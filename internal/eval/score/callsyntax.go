package score

import (
	"fmt"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// Qwen's templates print each call between the first two tags. Qwen2.5 and Qwen3 print a JSON
// object there, and Qwen3-Coder and Qwen3.5 the other tags.
const (
	callOpen, callClose           = "<tool_call>", "</tool_call>"
	functionOpen, functionClose   = "<function=", "</function>"
	parameterOpen, parameterClose = "<parameter=", "</parameter>"
)

type call struct {
	name      string
	arguments map[string]any // JSON values or untyped
}

// untyped is an argument in the XML form, in which the string "1" and the number 1 look the same.
type untyped struct {
	text  string
	value any // what text means if it is a literal other than a string; otherwise text
}

// HasCall reports whether text has a call, well-formed or not.
func HasCall(text string) bool { return strings.Contains(text, callOpen) }

// ParseCallList reads an expected answer from a JSON list of objects with "name" and "arguments".
func ParseCallList(list string) (Answer, error) {
	items, _ := parseDocument(list).([]any)
	if len(items) == 0 || len(items) > maxCalls {
		return Answer{}, fmt.Errorf("the tool calls must be a JSON list of 1 to %d calls, within %d bytes and %d levels of nesting", maxCalls, maxBytes, maxDepth)
	}
	a := Answer{text: list}
	for i, item := range items {
		c, ok := callFromJSON(item)
		if !ok {
			return Answer{}, fmt.Errorf(`tool call %d needs a "name", and a JSON object as "arguments"`, i+1)
		}
		a.calls = append(a.calls, c)
	}
	return a, nil
}

// parseCalls returns the calls in text, and the number of blocks that are not calls.
func parseCalls(text string) (calls []call, malformed int) {
	for {
		_, body, found := strings.Cut(text, callOpen)
		if !found {
			return calls, malformed
		}
		if len(text) > maxBytes || len(calls)+malformed == maxCalls {
			return calls, malformed + 1
		}
		c, rest, ok := parseCall(body)
		if rest, closed := cutTag(rest, callClose); ok && closed {
			calls, text = append(calls, c), rest
		} else {
			malformed, text = malformed+1, body
		}
	}
}

// cutTag removes whitespace and tag from the start of text.
func cutTag(text, tag string) (rest string, found bool) {
	return strings.CutPrefix(strings.TrimLeftFunc(text, unicode.IsSpace), tag)
}

// cutNamedTag is cutTag for a tag such as <function=NAME>.
func cutNamedTag(text, open string) (name, rest string, ok bool) {
	if rest, ok = cutTag(text, open); ok {
		name, rest, ok = strings.Cut(rest, ">")
	}
	return name, rest, ok && name != ""
}

// parseCall reads one call in either form. Its syntax decides where it ends, because an argument
// may contain the closing tag.
func parseCall(text string) (c call, rest string, ok bool) {
	if name, body, isXML := cutNamedTag(text, functionOpen); isXML {
		arguments, rest, ok := parseParameters(body)
		return call{name, arguments}, rest, ok
	}
	value, rest, _ := parseValue(text)
	c, ok = callFromJSON(value)
	return c, rest, ok
}

func callFromJSON(value any) (c call, ok bool) {
	object, _ := value.(map[string]any)
	c.name, _ = object["name"].(string)
	arguments, present := object["arguments"]
	if arguments == nil || arguments == "" {
		c.arguments = map[string]any{}
		return c, c.name != "" && (present || len(object) == 1) // else they may be under another key
	}
	if encoded, isString := arguments.(string); isString { // as in OpenAI's API
		arguments = parseDocument(encoded)
	}
	c.arguments, ok = arguments.(map[string]any)
	return c, ok && c.name != ""
}

// parseParameters reads the arguments of the XML form, through </function>.
func parseParameters(text string) (arguments map[string]any, rest string, ok bool) {
	parameters, rest, ok := cutParameters(text)
	arguments = map[string]any{}
	for _, p := range parameters {
		arguments[p.name] = untyped{p.text, parseLiteral(p.text)}
	}
	return arguments, rest, ok
}

type parameter struct{ name, text string }

// cutParameters returns the arguments of the XML form as they are written, and the text after </function>.
func cutParameters(text string) (parameters []parameter, rest string, ok bool) {
	for {
		if rest, ok = cutTag(text, functionClose); ok {
			return parameters, rest, true
		}
		var p parameter
		if p.name, text, ok = cutNamedTag(text, parameterOpen); ok {
			p.text, text, ok = cutParameterValue(text)
		}
		if !ok {
			return nil, "", false
		}
		parameters = append(parameters, p)
	}
}

// cutParameterValue splits text at the first </parameter> that another tag of the call follows.
// The value loses only the template's newlines, since whitespace matters in arguments such as code.
func cutParameterValue(text string) (value, rest string, ok bool) {
	for rest = text; ; {
		if _, rest, ok = strings.Cut(rest, parameterClose); !ok {
			return "", "", false
		}
		_, more := cutTag(rest, parameterOpen)
		if _, last := cutTag(rest, functionClose); more || last {
			value = text[:len(text)-len(rest)-len(parameterClose)]
			return strings.TrimSuffix(strings.TrimPrefix(value, "\n"), "\n"), rest, true
		}
	}
}

var pythonConstants = map[string]any{"True": true, "False": false, "None": nil}

// parseLiteral returns untyped.value. Templates print JSON or Python's notation, depending on their version.
func parseLiteral(text string) any {
	literal := strings.TrimSpace(text)
	if value, ok := pythonConstants[literal]; ok {
		return value
	}
	if value, rest, ok := parseValue(literal); ok && rest == "" && literal[0] != '"' {
		return value
	}
	if startsDocument(literal) {
		converted, _ := chat.FromPython(gjson.Result{Type: gjson.String, Str: literal})
		if value := parseDocument(converted.Raw); value != nil {
			return value
		}
	}
	return text
}
