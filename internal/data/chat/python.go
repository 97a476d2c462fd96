package chat

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// FromPython parses a string that holds a list or dict in Python's notation, as pandas writes
// it to a CSV cell. It accepts NumPy's arrays too. ok is false for anything else, also for JSON.
func FromPython(v gjson.Result) (parsed gjson.Result, ok bool) {
	text := strings.TrimSpace(v.Str)
	if text == "" || text[0] != '[' && text[0] != '{' || json.Valid([]byte(text)) {
		return v, false
	}
	if converted := pythonToJSON(text); json.Valid(converted) {
		return gjson.ParseBytes(converted), true
	}
	return v, false
}

// pythonWord matches a constant, a number, or the start or end of array([...], dtype=object).
var pythonWord = lazyregexp.New(`^(?:array\(|dtype=[\w'<>]+|[\w.+-]+)`)

var pythonConstants = map[string]string{"None": "null", "nan": "null", "True": "true", "False": "false"}

// pythonToJSON translates token by token, and leaves the grammar to a JSON parser.
func pythonToJSON(s string) (out []byte) {
	var closers []string // of the open parentheses: a tuple becomes a list, and array( nothing
	closeWith := func(closer string) { out = append(bytes.TrimSuffix(out, []byte(",")), closer...) }
	for s != "" {
		size := 1
		switch c := s[0]; c {
		case ' ', '\t', '\r', '\n':
		case '\'', '"':
			var text []byte
			if text, size = pythonString(s); size == 0 {
				return nil
			}
			if bytes.HasSuffix(out, []byte(`"`)) { // NumPy prints no commas
				out = append(out, ',')
			}
			out = rows.AppendString(out, text)
		case '{':
			if bytes.HasSuffix(out, []byte("}")) { // NumPy prints no commas
				out = append(out, ',')
			}
			out = append(out, c)
		case '[', ',', ':':
			out = append(out, c)
		case ']', '}':
			closeWith(s[:1])
		case '(':
			out, closers = append(out, '['), append(closers, "]")
		case ')':
			if len(closers) == 0 {
				return nil
			}
			closeWith(closers[len(closers)-1])
			closers = closers[:len(closers)-1]
		default:
			word := pythonWord.FindString(s[:min(len(s), 64)])
			size = len(word)
			switch {
			case word == "":
				return nil
			case word == "array(":
				closers = append(closers, "")
			case pythonConstants[word] != "":
				out = append(out, pythonConstants[word]...)
			case !strings.HasPrefix(word, "dtype="):
				out = append(append(out, ' '), word...) // the space keeps two numbers apart
			}
		}
		s = s[size:]
	}
	return out
}

// pythonString decodes the string literal that s starts with. size is 0 if it is malformed.
func pythonString(s string) (text []byte, size int) {
	for rest := s[1:]; rest != ""; {
		switch {
		case rest[0] == s[0]:
			return text, len(s) - len(rest) + 1
		case rest[0] != '\\':
			text, rest = append(text, rest[0]), rest[1:]
		case strings.HasPrefix(rest, `\'`), strings.HasPrefix(rest, `\"`):
			text, rest = append(text, rest[1]), rest[2:]
		default: // Go has Python's other escapes, but here \xe9 is a code point
			r, _, tail, err := strconv.UnquoteChar(rest, 0)
			if err != nil {
				return nil, 0
			}
			text, rest = utf8.AppendRune(text, r), tail
		}
	}
	return nil, 0
}
