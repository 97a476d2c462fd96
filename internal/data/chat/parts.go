package chat

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

const mediaCorrection = "a content part that is not text makes a row bad"

// mediaKey returns the key under which a content part has an image, audio or video, or "".
func mediaKey(part gjson.Result) string {
	for key, value := range part.ForEach {
		if key.Str != "type" && key.Str != "text" && IsMedia(key.Str) && !IsEmpty(value) {
			return key.Str
		}
	}
	return ""
}

// serverCallParts are the calls that Anthropic and Gemini run themselves. A log lacks these tools' definitions, and often their results.
var serverCallParts = []string{"server_tool_use", "mcp_tool_use", "executableCode", "executable_code"}

// readParts reads content of the form [{"type": "text", "text": ...}, {"type": "image"}].
func (c *Conversation) readParts(m *Message, parts gjson.Result) error {
	var content, reasoning strings.Builder
	var calls []string
	list, err := c.documentsAsText(parts)
	if err != nil {
		return err
	}
	for _, part := range list {
		text, kind := firstOf(part, "text", "value", "content"), part.Get("type").Str
		switch media := mediaKey(part); {
		case isImagePart(part):
			name, err := c.readImagePart(part)
			if err != nil {
				return err
			}
			content.WriteString(ImagePart(name))
		case isVideoPart(part):
			video, err := c.ReadVideo(part)
			if err != nil {
				return err
			}
			content.WriteString(video.Part())
		case strings.Contains(kind, "audio"):
			c.correct(mediaCorrection)
			return fmt.Errorf("the content has a part of type %.40q, which is not text; sound is not supported, so remove the part", kind)
		case media != "" && (kind == "" || kind == "text"):
			c.correct(mediaCorrection)
			return fmt.Errorf("the content has a part with %.40q, which is not text", media)
		case part.Type == gjson.String:
			content.WriteString(part.Str)
		case kind == "tool_call" && m.Role == Assistant && text.Exists():
			calls = append(calls, EmbeddedJSON(text).Raw)
		case kind == "tool_call" && m.Role == Assistant && callName(part) != "":
			calls = append(calls, part.Raw)
			c.correct(traceCorrection)
		case kind == "tool_use" && m.Role == Assistant:
			if callName(part) == "" {
				c.correct(partsCorrection)
				return errors.New(`a tool_use part has no "name"`)
			}
			calls = append(calls, part.Raw)
		case slices.Contains(serverCallParts, kind):
			c.correct(mediaCorrection)
			return fmt.Errorf("a part of type %q calls a tool of the vendor's server; remove it and its result, or rewrite them as a function call", kind)
		case kind == "redacted_thinking":
			c.ignore("content parts of type %q, which are encrypted", kind)
			c.correct(partsCorrection)
		case (kind == "reasoning" || kind == "thinking") && firstOf(part, kind, "text", "value").Type == gjson.String:
			reasoning.WriteString(firstOf(part, kind, "text", "value").Str)
			c.correct(reasoningCorrection)
		case text.Type == gjson.String && part.Get("thought").Type == gjson.True: // Gemini's form
			reasoning.WriteString(text.Str)
			c.correct(reasoningCorrection)
		case kind == "" && part.Get("text").Type != gjson.String && len(part.Map()) > 1:
			// A record, such as a tool's result, of which "value" is only one member.
			return errors.New(`the content is a list of objects that have no key "text"; write it as a JSON string`)
		case text.Type == gjson.String && (kind == "" || strings.HasSuffix(kind, "text")):
			content.WriteString(text.Str)
		case kind != "" && kind != "text":
			c.correct(mediaCorrection)
			return fmt.Errorf("the content has a part of type %.40q, which is not text", kind)
		default:
			return errors.New(`the content has a part that is not text: it has no string under the key "text"`)
		}
	}
	m.Content = content.String()
	if reasoning.Len() > 0 {
		m.setField(reasoningField, quote(gjson.Parse(m.field(reasoningField)).Str+reasoning.String()))
	}
	if len(calls) == 0 {
		return nil
	}
	return m.addCalls(gjson.Parse("[" + strings.Join(calls, ",") + "]"))
}

const (
	partsCorrection = "Anthropic's content parts are read"
	traceCorrection = "the tool_call and tool_result parts of agent traces are read"
)

func isResultPart(part gjson.Result) bool { return part.Get("type").Str == "tool_result" }

// appendResults appends a tool message for each of Anthropic's tool_result parts, and then the rest of m.
func (c *Conversation) appendResults(m Message, parts gjson.Result) error {
	var others []string
	for _, part := range c.inCallOrder(parts.Array()) {
		if !isResultPart(part) {
			others = append(others, part.Raw)
			continue
		}
		content := part.Get("content")
		if other := firstOf(part, "tool_result", "result", "output"); content.Type == gjson.Null && other.Type != gjson.Null {
			content = gjson.Parse(asText(other))
			c.correct(traceCorrection)
		}
		result := Message{Role: Tool, Content: content.String(), NoLoss: m.NoLoss}
		if content.IsArray() {
			if err := c.readParts(&result, content); err != nil {
				return fmt.Errorf("tool_result: %w", err)
			}
		}
		if id := part.Get("tool_use_id"); id.Type == gjson.String {
			result.setField("tool_call_id", id.Raw)
		}
		if part.Get("is_error").Bool() {
			c.ignore("%q of a tool_result, so only its text shows the failure", "is_error")
		}
		c.Messages = append(c.Messages, result)
	}
	c.correct(partsCorrection)
	err := c.readParts(&m, gjson.Parse("["+strings.Join(others, ",")+"]"))
	if m.Content != "" {
		c.Messages = append(c.Messages, m)
	}
	return err
}

// inCallOrder sorts results like the calls of the last reply, with other parts first. Qwen's templates
// print no ids, so only its position ties a result to its call.
func (c *Conversation) inCallOrder(parts []gjson.Result) []gjson.Result {
	if len(c.Messages) == 0 {
		return parts
	}
	position := map[string]int{}
	for i, call := range items(gjson.Parse(c.Messages[len(c.Messages)-1].field(toolCallsField))) {
		if id := firstOf(call, "id", "function.id").Str; id != "" {
			position[id] = i + 1
		}
	}
	slices.SortStableFunc(parts, func(a, b gjson.Result) int {
		return position[a.Get("tool_use_id").Str] - position[b.Get("tool_use_id").Str]
	})
	return parts
}

// hasResults reports whether the content of a user or tool message has tool_result parts.
func hasResults(m Message, content gjson.Result) bool {
	return (m.Role == User || m.Role == Tool) && content.IsArray() && slices.ContainsFunc(content.Array(), isResultPart)
}

// systemText returns the system prompt in a column, which requests may have as a list of parts.
func (c *Conversation) systemText(column gjson.Result) string {
	if parts := EmbeddedJSON(column).Get("parts"); parts.Type == gjson.JSON {
		column = gjson.Get("["+parts.Raw+"]", "@flatten") // one part may stand for a list
	}
	column = c.convertParts(column)
	if column.Type != gjson.JSON || IsEmpty(column) {
		return column.Str
	}
	var m Message
	if !column.IsArray() || new(Conversation).readParts(&m, column) != nil || m.Images() > 0 {
		c.ignore("the %s prompt's column, which is not text", System)
		return ""
	}
	c.correct(partsCorrection)
	return m.Content
}
