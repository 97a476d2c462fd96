package score

import (
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// castArgument returns an argument as JSON. As in transformers, a string becomes the first type of its schema
// that it can be read as, and so do the strings of a list that the schema does not expect.
func castArgument(value, schema gjson.Result) string {
	types := schemaTypes(schema)
	cast := func(v gjson.Result) string {
		for _, name := range types {
			if literal := castText(strings.TrimSpace(v.Str), name); literal != "" {
				return literal
			}
		}
		return v.Raw
	}
	if !value.IsArray() || slices.Contains(types, "array") {
		return cast(value)
	}
	var items []string
	for _, item := range value.Array() {
		items = append(items, cast(item))
	}
	return "[" + strings.Join(items, ",") + "]"
}

func schemaTypes(schema gjson.Result) (types []string) {
	for _, name := range schema.Get("type").Array() {
		types = append(types, name.Str)
	}
	for _, choice := range append(schema.Get("anyOf").Array(), schema.Get("oneOf").Array()...) {
		types = append(types, schemaTypes(choice)...)
	}
	if schema.Get("nullable").Bool() {
		types = append(types, "null")
	}
	return types
}

var booleans = map[string]string{"true": "true", "1": "true", "false": "false", "0": "false"}

// castText returns text as a JSON value of a schema's type, or "" if it is none.
func castText(text, typeName string) string {
	switch typeName {
	case "integer", "number":
		return castNumber(text, typeName == "integer")
	case "boolean":
		return booleans[strings.ToLower(text)]
	case "null":
		if text == "null" || text == "None" {
			return "null"
		}
	case "object", "array":
		if parseDocument(text) != nil && (text[0] == '[') == (typeName == "array") {
			return text
		}
	}
	return ""
}

// castNumber gives a whole number a decimal point only if Python should read it as a float.
func castNumber(text string, integer bool) string {
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsInf(f, 0) || math.IsNaN(f) || strings.ContainsAny(text, "xX") {
		return ""
	}
	if n, ok := new(big.Int).SetString(text, 10); ok { // exact, also for a long identifier
		return n.String()
	}
	switch isWhole := f == math.Trunc(f); {
	case isWhole && (integer || !strings.Contains(text, ".")):
		return strconv.FormatFloat(f, 'f', 0, 64)
	case isWhole:
		return strconv.FormatFloat(f, 'f', 1, 64)
	case integer:
		return ""
	}
	return strconv.FormatFloat(f, 'g', -1, 64)
}
