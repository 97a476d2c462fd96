package recipe

import (
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/config/trainerkeys"
)

// value is a scalar, a list or a mapping from a file or from the command line.
type value struct {
	kind   valueKind
	text   string // of a scalar
	quoted bool   // the scalar is text, whatever it spells
	items  []*value
	names  []string // of a mapping's items
	place  string   // FILE:LINE, or "" on the command line
}

type valueKind int

const (
	scalarValue valueKind = iota
	listValue
	mappingValue
)

// String returns a scalar's text, and a list as the tables write it.
func (v *value) String() string {
	switch {
	case v.kind == scalarValue:
		return v.text
	case v.kind == mappingValue:
		return toJSON(v.typed())
	case len(v.items) == 1:
		return v.items[0].String()
	}
	return "[" + strings.Join(v.strings(), ",") + "]"
}

func (v *value) strings() (items []string) {
	for _, item := range v.items {
		items = append(items, item.String())
	}
	return items
}

func (v *value) isNull() bool { return v == nil || trainerkeys.Equal(v.String(), trainerkeys.Null) }

// field returns an item of a mapping, or nil.
func (v *value) field(name string) *value {
	if v == nil {
		return nil
	}
	for i, own := range slices.Backward(v.names) {
		if own == name {
			return v.items[i]
		}
	}
	return nil
}

// fieldText returns the text of an item of a mapping, or "" if it is missing or null.
func (v *value) fieldText(name string) string {
	if item := v.field(name); !item.isNull() {
		return item.String()
	}
	return ""
}

// typed returns the value as Python receives it.
func (v *value) typed() any {
	switch lower := strings.ToLower(v.text); {
	case v.kind == listValue:
		items := []any{}
		for _, item := range v.items {
			items = append(items, item.typed())
		}
		return items
	case v.kind == mappingValue:
		fields := map[string]any{}
		for i, name := range v.names {
			fields[name] = v.items[i].typed()
		}
		return fields
	case v.quoted:
	case lower == "true" || lower == "false":
		return lower == "true"
	case lower == trainerkeys.Null || lower == "~":
		return nil
	case json.Valid([]byte(v.text)) && isNumber(v.text):
		return json.Number(v.text)
	case isNumber(v.text):
		x, _ := strconv.ParseFloat(v.text, 64)
		return x
	}
	return v.text
}

func isNumber(text string) bool {
	x, err := strconv.ParseFloat(text, 64)
	return err == nil && !math.IsNaN(x) && !math.IsInf(x, 0)
}

// plainScalar spells a boolean or a number as our config does.
func plainScalar(text string) string {
	switch strings.ToLower(text) {
	case "true", "yes", "on":
		return "true"
	case "false", "no", "off":
		return "false"
	}
	if x, err := strconv.ParseFloat(text, 64); err == nil && x == math.Trunc(x) && math.Abs(x) < 1e15 {
		return strconv.FormatFloat(x, 'f', -1, 64)
	}
	return text
}

// put records a key's value. A later one wins, as in the trainers.
func (r *Recipe) put(name string, v *value) {
	name = r.trainer.Current(name)
	if r.values[name] == nil {
		r.order = append(r.order, name)
	}
	r.values[name] = v
}

// putTree is put for each leaf of a value, under its dotted key.
func (r *Recipe) putTree(name string, v *value) {
	if v.kind != mappingValue || len(v.items) == 0 {
		r.put(name, v)
		return
	}
	for i, field := range v.names {
		r.putTree(strings.TrimPrefix(name+"."+field, "."), v.items[i])
	}
}

func (r *Recipe) entry(name string) *trainerkeys.Key { return r.trainer.Find(name, r.scopes...) }

// has reports whether the recipe gives a key.
func (r *Recipe) has(name string) bool { return r.values[name] != nil }

// get returns a key's value or else its default, and notes that the key has an effect.
func (r *Recipe) get(name string) *value {
	r.used[name] = true
	if v := r.values[name]; v != nil {
		if r.command.interpolates && strings.Contains(v.String(), "${") {
			r.fail(name, "${...} is not resolved; write the value itself after the command, as %s=VALUE", name)
		}
		return v
	}
	key := r.entry(name)
	if key == nil || key.Default == "" {
		panic("recipe: the table has no default for " + name)
	}
	return parseInline(key.Default)
}

// text returns a key's text, or "" if it is null.
func (r *Recipe) text(name string) string {
	v := r.get(name)
	if v.isNull() && !strings.EqualFold(v.text, "none") || v.text == "None" {
		return ""
	}
	return v.String()
}

// isSet reports whether a key has a value other than null.
func (r *Recipe) isSet(name string) bool { return !r.get(name).isNull() }

// number returns 0 for null.
func (r *Recipe) number(name string) float64 {
	const largest = 1e12
	v := r.get(name)
	if v.isNull() {
		return 0
	}
	x, err := strconv.ParseFloat(v.String(), 64)
	if err != nil || math.IsNaN(x) || math.Abs(x) > largest {
		r.fail(name, "expected a number, found %.40q", v)
		return 0
	}
	return x
}

// whole is number for an integer.
func (r *Recipe) whole(name string) int {
	x := r.number(name)
	if x != math.Trunc(x) {
		r.fail(name, "expected a whole number, found %g", x)
	}
	return int(x)
}

// positive is whole for a count. After an error it returns 1, so that the arithmetic can go on.
func (r *Recipe) positive(name string) int {
	const largest = 1 << 30
	known := len(r.problems)
	n := r.whole(name)
	if n >= 1 && n <= largest {
		return n
	}
	if len(r.problems) == known {
		r.fail(name, "expected a number from 1 to %d, found %d", largest, n)
	}
	return 1
}

// flag returns false for null.
func (r *Recipe) flag(name string) bool {
	v := r.get(name)
	switch strings.ToLower(v.String()) {
	case "true", "yes", "on", "1", "t", "y":
		return true
	case "false", "no", "off", "0", "f", "n":
	default:
		if !v.isNull() {
			r.fail(name, "expected true or false, found %.40q", v)
		}
	}
	return false
}

// list returns the items of a list, or a scalar as the only one.
func (r *Recipe) list(name string) []string {
	v := r.get(name)
	if v.isNull() {
		return nil
	} else if v.kind == listValue {
		return v.strings()
	}
	return []string{v.String()}
}

// commaList is list for a key whose items may also be separated by commas.
func (r *Recipe) commaList(name string) (items []string) {
	for _, item := range r.list(name) {
		for part := range strings.SplitSeq(item, ",") {
			if part = strings.TrimSpace(part); part != "" {
				items = append(items, part)
			}
		}
	}
	return items
}

// mapping returns a key's mapping, which a flag gives as JSON. It returns nil for null.
func (r *Recipe) mapping(name string) *value {
	v := r.get(name)
	if v.isNull() {
		return nil
	} else if v.kind == scalarValue {
		v = parseInline(v.text)
	}
	if v.kind != mappingValue {
		r.fail(name, `expected a mapping, such as {"name": 1}`)
		return nil
	}
	return v
}

// subtree returns the given keys below a dotted one as a tree of Python's values.
func (r *Recipe) subtree(name string) map[string]any {
	tree := map[string]any{}
	for _, key := range r.order {
		rest, ok := strings.CutPrefix(key, name+".")
		if !ok {
			continue
		}
		node, parts := tree, strings.Split(rest, ".")
		for _, part := range parts[:len(parts)-1] {
			child, _ := node[part].(map[string]any)
			if child == nil {
				child = map[string]any{}
			}
			node[part], node = child, child
		}
		node[parts[len(parts)-1]] = r.get(key).typed()
	}
	return tree
}

// roundUp forgives the rounding error of a product that should be whole.
func roundUp(x float64) int { return int(math.Ceil(x - 1e-9)) }

func divideUp(a, b int) int { return (a + b - 1) / b }
