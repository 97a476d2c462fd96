package rowdecode

import (
	"fmt"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/columns"
)

// Corrections in how cells are parsed.
const (
	PythonCorrection = "lists in Python's notation are read"
	textCorrection   = "an answer that only looks like JSON is text"
)

// structuredColumns never hold free text.
var structuredColumns = []string{"messages", "conversations", "history", "tools", "functions", "toolConfig", "systemInstruction", "chat_template_kwargs"}

// readPython parses those of the structuredColumns that are in Python's notation.
func (x *Decoder) readPython(cells chat.Columns) chat.Columns {
	for i, c := range cells {
		if c.Value.Type == gjson.String && columns.ContainsFold(structuredColumns, c.Name) {
			if parsed, ok := chat.FromPython(c.Value); ok {
				cells[i].Value = parsed
				x.Correct(PythonCorrection)
			}
		}
	}
	return cells
}

var pythonMessages = lazyregexp.New(`(?s)^\s*\[\s*\{\s*'.*(role|from)'\s*:\s*'(system|user|human|assistant|gpt)'`)

// ParseCell returns the JSON or Python literal that a string holds, and any other value as it is.
func ParseCell(column string, v gjson.Result) (parsed gjson.Result, python bool, err error) {
	if parsed = chat.EmbeddedJSON(v); parsed.Type != gjson.String {
		return parsed, false, nil
	}
	if parsed, python = chat.FromPython(v); !python && pythonMessages.MatchString(v.Str) {
		err = fmt.Errorf("column %.40q has messages in Python's notation that are cut off or not plain values; save the rows as JSONL", column)
	}
	return parsed, python, err
}

// HasMessageKeys reports whether m has a role, known or not, and content.
func HasMessageKeys(m gjson.Result) bool {
	return m.IsObject() && (m.Get("role").Exists() && (m.Get("content").Exists() || m.Get("tool_calls").Exists()) ||
		m.Get("from").Exists() && m.Get("value").Exists())
}

// isMessage is false for a record such as {"from": "savings", "value": 20}.
func isMessage(m gjson.Result) bool {
	return HasMessageKeys(m) && chat.RoleOf(m) != "" && m.Get("value").Type != gjson.Number
}

// messagesIn returns the messages in a column of the current row, or nil if it has text or nothing.
// They may be a list, one message, or an object with "messages", whose other members become
// columns. A string may hold any of these; with mayBeJSON, only if it has a known role.
func (x *Decoder) messagesIn(column string, mayBeJSON bool) ([]gjson.Result, error) {
	v := x.Cells.Get(column)
	if turns := x.transcript(v.Str); turns != nil {
		return turns, nil
	}
	parsed, python, err := ParseCell(column, v)
	if err != nil || parsed.Type != gjson.JSON || chat.IsEmpty(parsed) {
		return nil, err
	}
	messages := parsed.Array() // of an object, the object itself
	wrapped := parsed.IsObject() && !HasMessageKeys(parsed) && parsed.Get("messages").IsArray()
	if wrapped {
		messages = parsed.Get("messages").Array()
	}
	switch inString := v.Type == gjson.String; {
	case len(messages) == 0, inString && !HasMessageKeys(messages[0]):
		return nil, nil
	case !inString && mayBeJSON && parsed.IsObject() && !wrapped && chat.RoleOf(parsed) == "" && !parsed.Get("content").Exists():
		return nil, nil // a record
	case inString && mayBeJSON && !slices.ContainsFunc(messages, isMessage):
		if !python && !wrapped {
			x.Correct(textCorrection)
		}
		return nil, nil
	case python:
		x.Correct(PythonCorrection)
	case inString && wrapped:
		x.Correct(`an object with "messages" in a string is read as a chat`)
	}
	if wrapped {
		for key, value := range parsed.ForEach {
			if key.Str != "messages" && !x.Cells.Get(key.Str).Exists() {
				x.Cells = append(x.Cells, chat.Column{Name: key.Str, Value: value})
			}
		}
	}
	for i, m := range messages {
		messages[i] = chat.EmbeddedJSON(m)
	}
	return messages, nil
}
