package score

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

const thinkOpen, thinkClose = "<think>", "</think>"

// ToolCall is a call that is ready to run.
type ToolCall struct {
	Name      string `json:"name"`
	Arguments string `json:"arguments"` // a JSON object
}

// Turn is a parsed assistant message.
type Turn struct {
	Content, Reasoning string
	Calls              []ToolCall
}

// Tools has the JSON schemas of each tool's parameters, by name.
type Tools map[string]map[string]gjson.Result

// ParseTools reads a JSON list of tool definitions, as chat templates take it.
func ParseTools(list string) (Tools, error) {
	if !json.Valid([]byte(list)) || !gjson.Parse(list).IsArray() {
		return nil, errors.New("the tools' schemas are not a JSON list")
	}
	tools := Tools{}
	for _, tool := range gjson.Parse(list).Array() {
		if function := tool.Get("function"); function.IsObject() {
			tool = function
		}
		tools[tool.Get("name").Str] = tool.Get("parameters.properties").Map()
	}
	return tools, nil
}

// IsTurnTag reports whether ParseTurn looks for a token with this text.
func IsTurnTag(token string) bool {
	return token == thinkOpen || token == thinkClose || token == callOpen || token == callClose
}

// ParseTurn splits a sampled turn, which begins in a think block if inReasoning. Calls in reasoning are
// only drafts, and without tools all are text. ok is false if any call is malformed.
func (t Tools) ParseTurn(text string, inReasoning bool) (turn Turn, ok bool) {
	var reasoning []string
	for text != "" {
		think, call := strings.Index(text, thinkOpen), strings.Index(text, callOpen)
		switch {
		case inReasoning:
			var block string
			block, text, _ = strings.Cut(text, thinkClose)
			reasoning, inReasoning = append(reasoning, strings.TrimSpace(block)), false
		case call >= 0 && len(t) > 0 && (think < 0 || call < think):
			turn.Content += strings.TrimSuffix(text[:call], "\n")
			c, rest, ok := t.cutCall(text[call+len(callOpen):])
			rest, closed := cutTag(rest, callClose)
			if !ok || !closed && rest != "" || len(turn.Calls) == maxCalls { // as in TRL, the end of the turn also closes a call
				return Turn{}, false
			}
			turn.Calls, text = append(turn.Calls, c), rest
		case think >= 0:
			turn.Content = turn.Content + text[:think]
			text = text[think+len(thinkOpen):]
			inReasoning = true
		default:
			turn.Content, text = turn.Content+text, ""
		}
		text = strings.TrimLeftFunc(text, unicode.IsSpace)
	}
	turn.Reasoning = strings.TrimSpace(strings.Join(reasoning, "\n"))
	return turn, true
}

// cutCall is parseCall for a call that will run: its arguments keep their order, and take the schema's types.
func (t Tools) cutCall(text string) (c ToolCall, rest string, ok bool) {
	var members []string
	if name, body, isXML := cutNamedTag(text, functionOpen); isXML {
		var parameters []parameter
		parameters, rest, ok = cutParameters(body)
		for _, p := range parameters {
			value := gjson.Result{Type: gjson.String, Str: p.text, Raw: quoteJSON(p.text)}
			members = append(members, quoteJSON(p.name)+":"+castArgument(value, t[name][p.name]))
		}
		c.Name = name
	} else {
		_, rest, ok = parseValue(text)
		object := gjson.Parse(text[:len(text)-len(rest)])
		c.Name = object.Get("name").Str
		arguments := chat.EmbeddedJSON(object.Get("arguments")) // in a string, as in OpenAI's API
		if !ok || c.Name == "" || !arguments.IsObject() && arguments.Type != gjson.Null {
			return c, "", false
		}
		if arguments.IsObject() {
			for key, value := range arguments.ForEach {
				members = append(members, key.Raw+":"+castArgument(value, t[c.Name][key.Str]))
			}
		}
	}
	var compact bytes.Buffer
	err := json.Compact(&compact, []byte("{"+strings.Join(members, ",")+"}"))
	c.Arguments = compact.String()
	return c, rest, ok && err == nil
}

func quoteJSON(s string) string { return string(rows.AppendString(nil, s)) }
