package chat

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// This file finds the tools and calls that do not fit the grammar which llama-server derives from a JSON Schema.

// MisplacedArgument returns an argument of a call that the grammar would not let precede a later one, or "". The required
// arguments come first, in the order of the schema's properties. tools is a JSON list, and arguments a JSON object.
func MisplacedArgument(tools, name, arguments string) string {
	required := requiredInOrder(schemaOf(tools, name))
	previous, previousPlace := "", 0
	for argument := range gjson.Parse(arguments).ForEach {
		place := slices.Index(required, argument.Str)
		if place < 0 {
			place = len(required)
		}
		if place < previousPlace {
			return previous
		}
		previous, previousPlace = argument.Str, place
	}
	return ""
}

// schemaOf returns the parameters of a tool, or an empty result.
func schemaOf(tools, name string) gjson.Result {
	for _, tool := range gjson.Parse(tools).Array() {
		if function := innerFunction(tool); function.Get("name").Str == name {
			return function.Get("parameters")
		}
	}
	return gjson.Result{}
}

func requiredInOrder(schema gjson.Result) (names []string) {
	required := schema.Get("required").Array()
	for _, name := range append(schema.Get("properties.@keys").Array(), required...) {
		isRequired := slices.ContainsFunc(required, func(r gjson.Result) bool { return r.Str == name.Str })
		if isRequired && !slices.Contains(names, name.Str) {
			names = append(names, name.Str)
		}
	}
	return names
}

// CallTraits are the properties of a chat's calls that the grammar may forbid.
type CallTraits struct {
	Misordered bool // a call has a MisplacedArgument
	Null       bool // an argument is null, although its schema has one other type
	Boolean    bool // an argument is; see Template.PrintsPythonBooleans
}

func (c Conversation) callTraits() (traits CallTraits) {
	if !c.ListsTools() {
		return traits
	}
	for _, m := range c.Messages {
		for _, call := range gjson.Parse(m.Calls()).Array() {
			name, arguments := call.Get("name").Str, call.Get("arguments")
			traits.Misordered = traits.Misordered || MisplacedArgument(c.Tools, name, arguments.Raw) != ""
			properties := schemaOf(c.Tools, name).Get("properties").Map()
			for argument, value := range arguments.ForEach {
				wanted := properties[argument.Str].Get("type").Str
				traits.Null = traits.Null || value.Type == gjson.Null && wanted != "" && wanted != "null"
				traits.Boolean = traits.Boolean || value.IsBool()
			}
		}
	}
	return traits
}

// PrintsPythonBooleans reports whether the template prints a boolean argument as True, as Qwen3.5's does.
func (t *Template) PrintsPythonBooleans() bool {
	call := Message{Role: Assistant, Extra: []Field{CallsField([]string{Call(probeCall, `{"a": true}`)})}}
	text, _ := t.Render(Conversation{Messages: []Message{{Role: User, Content: "Q"}, call}}, false) // empty after an error
	_, arguments, _ := strings.Cut(text, probeCall)
	return strings.Contains(arguments, "True")
}

var schemaTypes = []string{"object", "array", "string", "number", "integer", "boolean", "null"}

// hasForeignTypes reports whether a tool has a type that JSON Schema lacks, such as dict or float.
func (c Conversation) hasForeignTypes() bool {
	return slices.ContainsFunc(gjson.Parse(c.Tools).Array(), func(tool gjson.Result) bool {
		return hasForeignType(innerFunction(tool).Get("parameters"))
	})
}

func hasForeignType(schema gjson.Result) bool {
	if t := schema.Get("type"); t.Type == gjson.String && !slices.Contains(schemaTypes, t.Str) {
		return true
	}
	return slices.ContainsFunc(slices.Concat(schema.Get("properties.@values").Array(), schema.Get("items").Array()), hasForeignType)
}
