// Package columns turns named columns of a table into prompts and answers. It has the filters that row
// templates use for that, guesses the roles of columns, and writes the templates. It reads no files.
package columns

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// Hint ends an error about columns that no layout reads.
const Hint = "name the columns with gofsdp init --prompt-column NAME --answer-column NAME"

// Parse returns the list or object that a string holds as JSON or in Python's notation, as a CSV cell
// may. It returns any other value as it is.
func Parse(v gjson.Result) gjson.Result {
	if text := strings.TrimSpace(v.Str); text == "" || text[0] != '[' && text[0] != '{' {
		return v
	}
	parsed, _ := chat.FromPython(chat.EmbeddedJSON(v))
	return parsed
}

// Get returns the part of v at a dotted path. A key may itself have dots. In a list, a number selects an
// item, from the end if it is negative, and a key selects that member of each item.
func Get(v gjson.Result, path string) gjson.Result {
	if v = Parse(v); !v.IsArray() {
		_, member := Split(v, path)
		return member
	}
	items := v.Array()
	head, rest, nested := strings.Cut(path, ".")
	if i, err := strconv.Atoi(head); err == nil {
		if i < -len(items) || i >= len(items) {
			return gjson.Result{}
		}
		v = items[(i+len(items))%len(items)]
		if nested {
			return Get(v, rest)
		}
		return v
	}
	for i, item := range items {
		_, items[i] = Split(item, path)
	}
	if items = slices.DeleteFunc(items, func(m gjson.Result) bool { return !m.Exists() }); len(items) == 0 {
		return gjson.Result{}
	}
	return jsonList(items)
}

// Split is Get for an object, and also returns the key at which the path starts.
func Split(object gjson.Result, path string) (key string, value gjson.Result) {
	if !object.IsObject() {
		return "", value
	}
	for name, member := range object.ForEach {
		if name.Str == path {
			key, value = path, member
		} else if rest, ok := strings.CutPrefix(path, name.Str+"."); ok && !value.Exists() {
			key, value = name.Str, Get(member, rest)
		}
	}
	return key, value
}

// Texts returns the strings and numbers in v, in order.
func Texts(v gjson.Result) []string { return firstTexts(v, math.MaxInt) }

// firstTexts returns up to limit of them.
func firstTexts(v gjson.Result, limit int) []string { return appendTexts(nil, v, 0, limit) }

func appendTexts(texts []string, v gjson.Result, depth, limit int) []string {
	const maxDepth = 8
	if v = Parse(v); v.Type == gjson.String || v.Type == gjson.Number {
		return append(texts, scalarText(v))
	} else if v.Type == gjson.JSON && depth < maxDepth {
		for _, member := range v.ForEach {
			if texts = appendTexts(texts, member, depth+1, limit); len(texts) >= limit {
				break
			}
		}
	}
	return texts
}

// scalarText returns a string, "" for null, and any other value as written.
func scalarText(v gjson.Result) string {
	if v.Type == gjson.String || v.Type == gjson.Null {
		return v.Str
	}
	return v.Raw
}

// integer also reads a string, and a whole number that a data frame has saved as 2.0 or 2E+00.
func integer(v gjson.Result) (int, bool) {
	n, err := strconv.ParseFloat(strings.TrimSpace(scalarText(v)), 64)
	return int(n), err == nil && n == math.Trunc(n) && math.Abs(n) <= 1<<53
}

func jsonString(s string) gjson.Result {
	return gjson.Result{Type: gjson.String, Str: s, Raw: string(rows.AppendString(nil, s))}
}

func jsonList(items []gjson.Result) gjson.Result {
	raw := make([]string, len(items))
	for i, item := range items {
		raw[i] = item.Raw
	}
	return gjson.Parse("[" + strings.Join(raw, ", ") + "]")
}

// firstOf returns the first of an object's named members that is not null.
func firstOf(object gjson.Result, names ...string) gjson.Result {
	for _, name := range names {
		if v := object.Get(name); object.IsObject() && v.Type != gjson.Null {
			return v
		}
	}
	return gjson.Result{}
}

func isTextList(v gjson.Result) bool {
	return v.IsArray() && !slices.ContainsFunc(v.Array(), func(item gjson.Result) bool {
		return item.Type != gjson.String && item.Type != gjson.Null
	})
}
