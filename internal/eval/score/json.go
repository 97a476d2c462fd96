package score

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/gofsdp/gofsdp/internal/record"
)

const (
	maxFields = 100 // that are reported
	// maxPathBytes bounds the memory of field names. An object with a longer path is one field.
	maxPathBytes = 200
)

// number is a JSON number as significant digits and an exponent. So 1.0 equals 1, and long
// identifiers that round to the same float64 differ.
type number struct {
	digits   string
	exponent int64
}

func parseNumber(text string) number {
	mantissa, power, _ := strings.Cut(strings.ToLower(text), "e")
	exponent, err := strconv.ParseInt(cmp.Or(power, "0"), 10, 32)
	if err != nil {
		return number{digits: text}
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	padded := strings.TrimLeft(whole+fraction, "-0")
	digits := strings.TrimRight(padded, "0")
	if digits == "" {
		return number{}
	}
	exponent += int64(len(padded) - len(digits) - len(fraction))
	if text[0] == '-' {
		digits = "-" + digits
	}
	return number{digits, exponent}
}

// parseValue reads the JSON value at the start of text, and also returns the text after it.
func parseValue(text string) (value any, rest string, ok bool) {
	if len(text) > maxBytes {
		return nil, text, false
	}
	decoder := json.NewDecoder(strings.NewReader(text)) // it has a nesting limit of its own
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return nil, text, false
	}
	value, ok = normalize(value, maxDepth)
	return value, text[decoder.InputOffset():], ok
}

// normalize converts the numbers of a decoded value in place. It fails if the value has more levels than given.
func normalize(value any, levels int) (_ any, ok bool) {
	switch v := value.(type) {
	case json.Number:
		return parseNumber(string(v)), true
	case []any:
		if levels == 0 {
			return nil, false
		}
		for i := range v {
			if v[i], ok = normalize(v[i], levels-1); !ok {
				return nil, false
			}
		}
	case map[string]any:
		if levels == 0 {
			return nil, false
		}
		for key := range v {
			if v[key], ok = normalize(v[key], levels-1); !ok {
				return nil, false
			}
		}
	}
	return value, true
}

func equal(a, b any) bool { return reflect.DeepEqual(a, b) }

func startsDocument(text string) bool { return text != "" && (text[0] == '{' || text[0] == '[') }

// parseDocument returns nil unless all of text is one JSON object or array.
func parseDocument(text string) any {
	if text = strings.TrimSpace(text); startsDocument(text) {
		if value, rest, ok := parseValue(text); ok && rest == "" {
			return value
		}
	}
	return nil
}

// JSONLength returns the bytes of the JSON value at the start of text, or 0 if there is none.
func JSONLength(text string) int {
	_, rest, _ := parseValue(text)
	return len(text) - len(rest)
}

// trimCodeFence removes a Markdown fence that encloses all of text.
func trimCodeFence(text string) string {
	body, opened := strings.CutPrefix(text, "```")
	if body, closed := strings.CutSuffix(body, "```"); opened && closed {
		return strings.TrimPrefix(strings.TrimPrefix(body, "json"), "JSON")
	}
	return text
}

// scoreJSON returns nil if no expected answer is JSON.
func scoreJSON(want, got []Answer) *record.JSONScore {
	s, fields := &record.JSONScore{}, fieldCounts{}
	for i, w := range want {
		if w.value == nil {
			continue
		}
		s.Examples++
		if got[i].value != nil {
			s.Valid++
		}
		if object, ok := w.value.(map[string]any); ok {
			fields.add("", object, got[i].value)
		} else {
			fields.add("[].", columns(w.value), columns(got[i].value))
		}
	}
	if s.Examples == 0 {
		return nil
	}
	var all []record.FieldScore
	var expected, correct, constant int
	for _, f := range fields {
		_, mostFrequent := MostFrequent(f.values)
		all = append(all, f.FieldScore)
		expected = expected + f.Examples
		correct = correct + f.Correct
		constant = constant + mostFrequent
	}
	slices.SortFunc(all, func(a, b record.FieldScore) int { return cmp.Or(b.Examples-a.Examples, cmp.Compare(a.Name, b.Name)) })
	s.FieldAccuracy, s.Baseline = ratio(correct, expected), ratio(constant, expected)
	s.ValidRate = float64(s.Valid) / float64(s.Examples)
	s.Fields = append([]record.FieldScore{}, all[:min(len(all), maxFields)]...)
	s.OmittedFields = len(all) - len(s.Fields)
	return s
}

// columns maps each key of an array's objects to the indices and values at which it occurs.
func columns(array any) map[string]any {
	items, _ := array.([]any)
	byKey := map[string]any{}
	for i, item := range items {
		object, _ := item.(map[string]any)
		for key, value := range object {
			column, _ := byKey[key].([]any)
			byKey[key] = append(column, i, value)
		}
	}
	return byKey
}

// fieldCounts is keyed by a field's path, such as address.city.
type fieldCounts map[string]struct {
	record.FieldScore
	values []string // the expected ones
}

func (c fieldCounts) add(prefix string, want map[string]any, got any) {
	object, _ := got.(map[string]any)
	for key, expected := range want {
		value, present := object[key]
		if key == "" || strings.ContainsAny(key, `."[`) {
			key = strconv.Quote(key)
		}
		path := prefix + key
		if nested, _ := expected.(map[string]any); len(nested) > 0 && len(path) < maxPathBytes {
			c.add(path+".", nested, value)
			continue
		}
		f := c[path]
		f.Examples++
		if present && equal(expected, value) {
			f.Correct++
		}
		f.Name, f.Accuracy = path, float64(f.Correct)/float64(f.Examples)
		f.values = append(f.values, fmt.Sprintf("%#v", expected))
		c[path] = f
	}
}
