package chat

import (
	"slices"

	"github.com/tidwall/gjson"
)

// This file finds the tools and calls that do not fit the grammar which llama-server derives from a JSON Schema.

// MisplacedArgument returns an argument of a call that the grammar would not let precede a later one, or "". The required
// arguments come first, in the order of the schema's properties. tools is a JSON list, and arguments a JSON object.
func MisplacedArgument(tools, name, arguments string) string {
	var required []string
	for _, tool := range gjson.Parse(tools).Array() {
		if function := innerFunction(tool); function.Get("name").Str == name {
			required = requiredInOrder(function.Get("parameters"))
		}
	}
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

func (c Conversation) misplacesArguments() bool {
	isMisplaced := func(call gjson.Result) bool {
		return MisplacedArgument(c.Tools, call.Get("name").Str, call.Get("arguments").Raw) != ""
	}
	return c.ListsTools() && slices.ContainsFunc(c.Messages, func(m Message) bool {
		return slices.ContainsFunc(gjson.Parse(m.Calls()).Array(), isMisplaced)
	})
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
