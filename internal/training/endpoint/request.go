package endpoint

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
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
	chat      chat.Conversation
	images    []string // data URLs, in the order of the chat's image parts
	stops     []string
	maxTokens int    // 0 if it sets none
	seed      string // as JSON
	stream    bool
	noCalls   bool     // tool_choice is none
	unused    []string // the names of fields without effect
}

// silentFields cannot change a reply.
var silentFields = []string{"model", "user", "metadata", "store", "stream_options", "prompt_cache_key", "safety_identifier", "service_tier"}

// parseRequest accepts null for any optional field. Its errors name the field.
func parseRequest(body []byte) (r request, err error) {
	if !utf8.Valid(body) || !json.Valid(body) || !gjson.ParseBytes(body).IsObject() {
		return r, errors.New("the body is not a JSON object in UTF-8")
	} else if nesting(body) > maxNesting {
		return r, fmt.Errorf("the body is nested more than %d levels deep", maxNesting)
	}
	for key, value := range gjson.ParseBytes(body).ForEach {
		if value.Type == gjson.Null {
			continue
		}
		if err := r.setField(key.Str, value); err != nil {
			return r, fmt.Errorf("%s: %w", key.Str, err)
		}
	}
	if len(r.chat.Messages) == 0 {
		return r, errors.New("messages: there are none; send at least one")
	}
	return r, nil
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

func (r *request) setField(name string, v gjson.Result) error {
	switch name {
	case "messages":
		return r.setMessages(v)
	case "tools":
		return r.setTools(v)
	case "stop":
		for _, stop := range v.Array() {
			if stop.Str == "" || len(stop.Str) > maxStopBytes || len(r.stops) == maxStops {
				return fmt.Errorf("expected at most %d strings of 1 to %d bytes", maxStops, maxStopBytes)
			}
			r.stops = append(r.stops, stop.Str)
		}
	case "max_tokens", "max_completion_tokens":
		if v.Num < 1 {
			return errors.New("expected a positive number")
		}
		r.maxTokens = int(min(v.Num, math.MaxInt32))
	case "chat_template_kwargs":
		if !v.IsObject() {
			return errors.New("expected an object")
		}
		for key, value := range v.ForEach {
			r.chat.Variables = append(r.chat.Variables, chat.Field{Name: strings.Clone(key.Str), JSON: strings.Clone(value.Raw)})
		}
	case "seed":
		r.seed = v.Raw
	case "stream":
		r.stream = v.Bool()
	case "n":
		if v.Num != 1 {
			return errors.New("only 1 is supported; send a request for each reply, with its own seed")
		}
	case "tool_choice":
		if v.Str != "auto" && v.Str != "none" {
			return errors.New(`a call cannot be forced, because training needs the model's own choice; use "auto", and reward the call`)
		}
		r.noCalls = v.Str == "none"
	case "response_format":
		if v.Get("type").Str != "text" {
			return errors.New("output cannot be constrained, because training needs the model's own choice; ask for the format in the prompt, and reward it")
		}
	default:
		if !slices.Contains(silentFields, name) {
			r.unused = append(r.unused, name)
		}
	}
	return nil
}

// setTools keeps a tool's name, description and parameters, in that order, as servers do.
func (r *request) setTools(list gjson.Result) error {
	var tools []string
	for i, tool := range list.Array() {
		function := tool.Get("function")
		if function.Get("name").Str == "" {
			return fmt.Errorf(`tool %d is not of the form {"type": "function", "function": {"name": ...}}`, i+1)
		}
		tools = append(tools, `{"type":"function","function":`+function.Get("{name,description,parameters}").Raw+"}")
	}
	if tools != nil {
		r.chat.Tools = "[" + strings.Join(tools, ",") + "]"
	}
	return nil
}

func (r *request) setMessages(list gjson.Result) error {
	if !list.IsArray() || r.chat.Messages != nil || list.Get("#").Num > maxMessages {
		return fmt.Errorf("expected one list of at most %d messages", maxMessages)
	}
	for i, v := range list.Array() {
		m, err := r.readMessage(v)
		if err != nil {
			return fmt.Errorf("message %d: %w", i+1, err)
		}
		r.chat.Messages = append(r.chat.Messages, m)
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
	for _, part := range v.Array() {
		switch kind := part.Get("type").Str; {
		case part.Type == gjson.String:
			content.WriteString(part.Str)
		case kind == "text" && part.Get("text").Type == gjson.String:
			content.WriteString(part.Get("text").Str)
		case kind == "image_url":
			content.WriteString(chat.ImagePart(""))
			r.images = append(r.images, cmp.Or(part.Get("image_url.url").Str, part.Get("image_url").Str))
		default:
			return "", errors.New(`its "content" must be a string, or a list of parts of the types text and image_url`)
		}
	}
	return content.String(), nil
}
