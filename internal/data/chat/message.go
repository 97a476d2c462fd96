package chat

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"
)

// roles maps the names that datasets use to those of chat templates. Other
// roles are rejected, because many templates drop them silently.
var roles = map[string]string{
	System: System, "developer": System,
	User: User, "human": User,
	Assistant: Assistant, "gpt": Assistant, "chatgpt": Assistant, "bot": Assistant, "model": Assistant,
	"function_call": Assistant, "tool_call": Assistant,
	Tool: Tool, "ipython": Tool, "observation": Tool, "function": Tool, "tool_response": Tool, "function_response": Tool,
}

// RoleOf returns the role of a JSON message as chat templates name it, or "" if it is unknown.
func RoleOf(message gjson.Result) string {
	return roles[strings.ToLower(cmp.Or(message.Get("role").Str, message.Get("from").Str))]
}

// lossFlags are the fields that say whether a message is trained on, each with
// the value that means no.
var lossFlags = map[string]float64{
	"weight": 0, "loss_weight": 0, "loss": 0, "loss_scale": 0, "loss_mask": 0, "step_loss_mask": 0,
	"train": 0, "training": 0, "trainable": 0, "masked": 1,
}

// lossWords in the name of any other field suggest that it controls the loss.
var lossWords = []string{"loss", "weight", "weights", "mask", "train", "ignore", "skip", "label"}

// appendMessage adds a JSON message, which may become several. With context, it is not trained on.
func (c *Conversation) appendMessage(object gjson.Result, context bool) (err error) {
	if len(c.Messages) >= maxMessages {
		return errTooManyMessages
	}
	if object = EmbeddedJSON(object); !object.IsObject() {
		return errors.New(`not an object with "role" and "content"`)
	}
	var m Message
	var role string
	var content gjson.Result
	var listsTexts bool
	for key, value := range object.ForEach {
		if value.Type == gjson.Null {
			continue // Parquet fills absent fields with null
		}
		switch key.Str {
		case "role", "from":
			role = value.String()
		case "content", "value":
			content = c.convertParts(value)
			listsTexts = value.IsArray() && value.Get("0").Str != "" && value.Get("1").Str != ""
		case "weight":
			if m.NoLoss = value.Float() == 0; !m.NoLoss && value.Float() != 1 {
				c.ignore(otherWeight, key.Str)
			}
		default:
			m.Extra = append(m.Extra, Field{key.Str, value.Raw})
		}
	}
	name := strings.ToLower(role)
	if m.Role = roles[name]; m.Role == "" {
		if kind := object.Get("type").Str; role == "" && kind != "" {
			return fmt.Errorf("an item of type %.40q is not a message or a function call; remove it, or rewrite it as one", kind)
		}
		return fmt.Errorf("unknown role %.40q; use system, user, assistant or tool", role)
	}
	if m.Role == Assistant {
		c.readLossFlags(&m)
	}
	m.NoLoss = m.NoLoss || context
	switch {
	case hasResults(m, content):
		return c.appendResults(m, content)
	case strings.HasSuffix(name, "_call") && (!IsEmpty(content) || !m.callsTools()):
		if role != "function_call" {
			c.correct(callsCorrection)
		}
		err = c.readCallMessage(&m, content)
	case content.Type == gjson.String:
		m.Content = content.Str
	case content.IsArray():
		if listsTexts && m.Role == Assistant && !m.NoLoss { // they may be alternatives
			c.ignore("the breaks in a list of texts of the %s, which are joined into one reply", Assistant)
		}
		err = c.readParts(&m, content)
	case m.Role == Assistant && isRecord(content):
		c.correct(JSONAnswerCorrection)
		m.Content, err = JSONText(content)
	case content.IsObject():
		err = errors.New("the content is an object, not a string; write it as a JSON string")
	case m.Role == Assistant && !content.Exists() && !m.callsTools() && m.field(legacyCallField) == "":
		err = ErrNullReply
	case role == legacyResultRole && !content.Exists() && object.Get("content").Exists():
		c.correct("a function's null result is empty")
	case content.Exists() || !m.callsTools() && m.field(legacyCallField) == "":
		err = errors.New("the content is missing or not a string")
	}
	if err == nil && m.Role == User && m.Images() == 0 {
		err = c.placeMediaFields(&m)
	}
	if err == nil {
		c.Messages = append(c.Messages, m)
	}
	return err
}

// ErrNullReply marks an assistant message with neither content nor calls.
var ErrNullReply = errors.New("the content is missing or not a string")

// OtherWeights ends the description of an ignored field that holds loss weights.
const OtherWeights = "with values other than 0 and 1, which count as 1"

const otherWeight = "message field %.40q " + OtherWeights

func (c *Conversation) readLossFlags(m *Message) {
	for _, f := range m.Extra {
		off, known := lossFlags[f.Name]
		if value, ok := Flag(gjson.Parse(f.JSON)); known && ok {
			if value == off && !m.NoLoss {
				m.NoLoss = true
				c.correct(fmt.Sprintf("message field %q masks a message", f.Name))
			} else if value != 0 && value != 1 {
				c.ignore(otherWeight, f.Name)
			}
		} else if f.Name != toolCallsField && f.Name != reasoningField && suggestsMask(f) {
			c.ignore(`message field %.40q (only "weight": 0 and its usual other names mask a message)`, f.Name)
		}
	}
}

func suggestsMask(f Field) bool {
	value := gjson.Parse(f.JSON)
	return !IsEmpty(value) && (MarksWrong(Polarity(f.Name), value) ||
		slices.ContainsFunc(NameWords(f.Name), func(w string) bool { return slices.Contains(lossWords, w) }))
}

// Flag returns a boolean as 0 or 1, or a number, also from the text of a CSV cell.
func Flag(v gjson.Result) (float64, bool) {
	switch v.Type {
	case gjson.True, gjson.False, gjson.Number:
		return v.Float(), true
	case gjson.String:
		text := strings.TrimSpace(v.Str)
		if strings.EqualFold(text, "true") {
			return 1, true
		}
		number, err := strconv.ParseFloat(text, 64)
		return number, err == nil || strings.EqualFold(text, "false")
	}
	return 0, false
}

// MessagesJSON returns messages as the JSON list that a chat template receives.
func MessagesJSON(messages []Message) string {
	objects := make([]string, len(messages))
	for i, m := range messages {
		members := []string{`"role":` + quote(m.Role), `"content":` + m.contentJSON()}
		for _, f := range m.Extra {
			members = append(members, quote(f.Name)+":"+f.JSON)
		}
		objects[i] = "{" + strings.Join(members, ",") + "}"
	}
	return "[" + strings.Join(objects, ",") + "]"
}
