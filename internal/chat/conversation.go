package chat

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/rows"
)

// The common roles.
const (
	System    = "system"
	User      = "user"
	Assistant = "assistant"
)

// roles maps the names that datasets use to those of chat templates. Other
// roles are rejected, because many templates drop them silently.
var roles = map[string]string{
	System: System, User: User, Assistant: Assistant, "tool": "tool", "ipython": "tool", "observation": "tool", "function": "tool",
	"developer": System, "human": User, "gpt": Assistant, "chatgpt": Assistant, "bot": Assistant, "model": Assistant, "function_call": Assistant,
}

// Conversation is the input of a chat template.
type Conversation struct {
	Messages []Message
	Tools    string // JSON array of tool definitions, or empty
}

// Message is one turn.
type Message struct {
	Role, Content string
	Extra         []Field // such as tool_calls and reasoning_content
	NoLoss        bool    // context only, even if the assistant wrote it
}

// Field is a member of a message that is passed to the template unchanged.
type Field struct{ Name, JSON string }

func (m Message) callsTools() bool {
	return slices.ContainsFunc(m.Extra, func(f Field) bool { return f.Name == "tool_calls" && f.JSON != "[]" })
}

// FromRow reads a row with a messages or a ShareGPT conversations column.
func FromRow(row rows.Row) (Conversation, error) {
	if !row.Has("messages") && row.Has("conversations") {
		return FromColumns(row, "conversations")
	}
	return FromColumns(row, "messages")
}

// FromColumns joins the message lists in the given columns, of which only the
// last is trained on. It also reads the optional columns system and tools.
func FromColumns(row rows.Row, columns ...string) (c Conversation, err error) {
	for i, column := range columns {
		list := embeddedJSON(row.Get(column))
		if !list.Exists() {
			return c, fmt.Errorf("no column %q; the row has %.40q", column, row.Keys())
		}
		if !list.IsArray() {
			return c, fmt.Errorf("column %q is not a JSON list of messages", column)
		}
		for _, item := range list.ForEach {
			m, err := parseMessage(item)
			if err != nil {
				return c, fmt.Errorf("message %d: %w", len(c.Messages)+1, err)
			}
			m.NoLoss = m.NoLoss || i < len(columns)-1
			c.Messages = append(c.Messages, m)
		}
	}
	if len(c.Messages) == 0 {
		return c, errors.New("the list of messages is empty")
	}
	if system := row.Get("system").Str; system != "" && c.Messages[0].Role != System {
		c.Messages = slices.Insert(c.Messages, 0, Message{Role: System, Content: system})
	}
	if tools := embeddedJSON(row.Get("tools")); tools.IsArray() {
		c.Tools = tools.Raw
	} else if tools.String() != "" {
		return c, errors.New(`column "tools" is not a JSON list`)
	}
	return c, nil
}

// embeddedJSON parses JSON that is stored in a string, as in a CSV cell.
func embeddedJSON(v gjson.Result) gjson.Result {
	if v.Type == gjson.String && json.Valid([]byte(v.Str)) {
		return gjson.Parse(v.Str)
	}
	return v
}

func parseMessage(object gjson.Result) (m Message, err error) {
	if !object.IsObject() {
		return m, errors.New(`not an object with "role" and "content"`)
	}
	var role string
	var content gjson.Result
	for key, value := range object.ForEach {
		if value.Type == gjson.Null {
			continue // Parquet fills absent fields with null
		}
		switch key.Str {
		case "role", "from":
			role = value.String()
		case "content", "value":
			content = value
		case "weight":
			m.NoLoss = value.Float() == 0
		default:
			m.Extra = append(m.Extra, Field{key.Str, value.Raw})
		}
	}
	if m.Role = roles[strings.ToLower(role)]; m.Role == "" {
		return m, fmt.Errorf("unknown role %.40q; use system, user, assistant or tool", role)
	}
	switch {
	case role == "function_call":
		call := embeddedJSON(content)
		if !call.IsObject() {
			return m, errors.New("the function call is not a JSON object")
		}
		m.Extra = append(m.Extra, Field{"tool_calls", `[{"type":"function","function":` + call.Raw + `}]`})
	case content.Type == gjson.String:
		m.Content = content.Str
	case content.IsArray():
		m.Content, err = joinParts(content)
	case content.Exists() || !m.callsTools():
		err = errors.New("the content is missing or not a string")
	}
	return m, err
}

// joinParts concatenates content of the form [{"type": "text", "text": ...}].
func joinParts(parts gjson.Result) (string, error) {
	var b strings.Builder
	for _, part := range parts.ForEach {
		text := part.Get("text")
		if text.Type != gjson.String {
			return "", errors.New("the content has a part that is not text")
		}
		b.WriteString(text.Str)
	}
	return b.String(), nil
}
