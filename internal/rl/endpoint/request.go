package endpoint

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

// The limits of one request.
const (
	maxMessages  = 10000
	maxStops     = 16
	maxStopBytes = 256
	maxNesting   = 64
)

// request is the part of a chat completion request that has an effect.
type request struct {
	toolchat.Request
	stops     []string
	maxTokens int    // 0 if it sets none
	seed      string // as JSON
	stream    bool

	noCalls, oneCall                     bool // by tool_choice and parallel_tool_calls
	keepsStop, keepsSpecial, noReasoning bool // in the response
	noGenerationPrompt                   bool
	effort                               string // reasoning_effort

	unused         []string // the names of fields without effect
	droppedOfTools []string // those of the tools' fields

	digest        [sha256.Size]byte // of the body
	isRetry       bool              // by its header
	partSeparator func() string
}

// parseRequest accepts null for any optional field. Its errors name the field. q is the episode's row.
func parseRequest(body []byte, q data.Question) (r request, err error) {
	r.digest = sha256.Sum256(body)
	r.partSeparator = sync.OnceValue(func() string { return toolchat.PartSeparator(q) })
	if !utf8.Valid(body) || !json.Valid(body) || !gjson.ParseBytes(body).IsObject() {
		return r, errors.New("the body is not a JSON object in UTF-8")
	} else if nesting(body) > maxNesting {
		return r, fmt.Errorf("the body is nested more than %d levels deep", maxNesting)
	}
	for key, value := range gjson.ParseBytes(body).ForEach {
		if value.Type == gjson.Null {
			continue
		}
		if err := r.setField(strings.Clone(key.Str), value); err != nil {
			return r, fmt.Errorf("%s: %w", key.Str, err)
		}
	}
	if len(r.Messages) == 0 {
		return r, errors.New("messages: there are none; send at least one")
	}
	return r, r.combineFields()
}

// nesting returns the depth of valid JSON.
func nesting(document []byte) (deepest int) {
	depth, inString := 0, false
	for i := 0; i < len(document); i++ {
		switch c := document[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '{' || c == '[':
			depth++
			deepest = max(deepest, depth)
		case c == '}' || c == ']':
			depth--
		}
	}
	return deepest
}

// setTools keeps a tool's name, description and parameters, in that order, as llama-server does. vLLM prints the others too.
func (r *request) setTools(list gjson.Result) error {
	var tools []string
	for i, tool := range list.Array() {
		function := tool.Get("function")
		if function.Get("name").Str == "" {
			return fmt.Errorf(`tool %d is not of the form {"type": "function", "function": {"name": ...}}`, i+1)
		}
		for key, value := range function.ForEach {
			if !slices.Contains([]string{"name", "description", "parameters"}, key.Str) && value.Type != gjson.Null {
				r.droppedOfTools = addName(r.droppedOfTools, strings.Clone(key.Str))
			}
		}
		tools = append(tools, `{"type":"function","function":`+function.Get("{name,description,parameters}").Raw+"}")
	}
	if tools != nil {
		r.Tools = "[" + strings.Join(tools, ",") + "]"
	}
	return nil
}

func (r *request) setMessages(list gjson.Result) error {
	if !list.IsArray() || r.Messages != nil {
		return errors.New("expected one list")
	} else if list.Get("#").Num > maxMessages {
		return &oversizedError{fmt.Sprintf("more than %d messages", maxMessages)}
	}
	for i, v := range list.Array() {
		m, err := r.readMessage(v)
		if err != nil {
			return fmt.Errorf("message %d: %w", i+1, err)
		}
		r.Messages = append(r.Messages, m)
	}
	return nil
}

var roles = map[string]string{"system": chat.System, "developer": chat.System, "user": chat.User, "assistant": chat.Assistant, "tool": chat.Tool}

// readMessage copies what it keeps, so that a body with images can be freed.
func (r *request) readMessage(v gjson.Result) (m chat.Message, err error) {
	if m.Role = roles[v.Get("role").Str]; m.Role == "" {
		return m, errors.New(`its "role" must be system, developer, user, assistant or tool`)
	}
	if m.Content, err = r.readContent(v.Get("content")); err != nil {
		return m, err
	}
	if reasoning := cmp.Or(v.Get("reasoning_content").Str, v.Get("reasoning").Str); reasoning != "" {
		m.Extra = append(m.Extra, chat.ReasoningField(reasoning))
	}
	var calls []string
	for _, call := range v.Get("tool_calls").Array() {
		name, arguments := call.Get("function.name").Str, cmp.Or(call.Get("function.arguments").String(), "{}")
		if name == "" || !json.Valid([]byte(arguments)) || !gjson.Parse(arguments).IsObject() || nesting([]byte(arguments)) > maxNesting {
			return m, errors.New(`a tool call needs a "function" with a "name", and a JSON object as "arguments"`)
		}
		calls = append(calls, chat.Call(name, arguments))
	}
	if calls != nil {
		m.Extra = append(m.Extra, chat.CallsField(calls))
	}
	if name := v.Get("name"); name.Str != "" {
		m.Extra = append(m.Extra, chat.Field{Name: "name", JSON: strings.Clone(name.Raw)})
	}
	return m, nil
}

func (r *request) readContent(v gjson.Result) (string, error) {
	var content strings.Builder
	addText := func(text string) {
		if text != "" && content.Len() > 0 {
			content.WriteString(r.partSeparator())
		}
		content.WriteString(text)
	}
	for _, part := range v.Array() {
		switch kind := part.Get("type").Str; {
		case part.Type == gjson.String:
			addText(part.Str)
		case kind == "text" && part.Get("text").Type == gjson.String:
			addText(part.Get("text").Str)
		case kind == "image_url":
			content.WriteString(chat.ImagePart(""))
			r.ImageURLs = append(r.ImageURLs, cmp.Or(part.Get("image_url.url").Str, part.Get("image_url").Str))
		case strings.Contains(kind, "video") || strings.Contains(kind, "audio"):
			return "", errors.New("an episode cannot add a video or sound; send a video's frames as image_url parts")
		default:
			return "", errors.New(`its "content" must be a string, or a list of parts of the types text and image_url`)
		}
	}
	return content.String(), nil
}
