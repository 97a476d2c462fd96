package toolchat

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// This file makes a Chat of one request from the user's own agent, which is rendered afresh as a server would do it.

// specialTokens makes chat.EscapeTokens leave the added tokens that instructions and earlier replies spell, such as <think>.
type specialTokens struct{ *tokenizer.Tokenizer }

func (t specialTokens) Added(id int32) bool {
	return t.Special(id) && !score.IsTurnTag(string(t.TokenBytes(id)))
}

// VisibleText decodes a reply as a server does, without its special tokens.
func VisibleText(tok *tokenizer.Tokenizer, ids []int32) string {
	return validText(string(tok.Decode(nil, slices.DeleteFunc(slices.Clone(ids), specialTokens{tok}.Added))))
}

// Request is a chat completion request, as far as it decides the prompt.
type Request struct {
	chat.Conversation
	ImageURLs []string // with the data, in the order of the image parts
	Continue  bool     // the reply continues the last message
	// Fields are the request's other JSON members that have an effect, for Chat.Request.
	Fields []chat.Field
}

// PartSeparator returns what servers put between the text parts of a message, for the template of the row q.
func PartSeparator(q data.Question) string {
	const parts = `[{"type": "text", "text": "PROBE-A"}, {"type": "text", "text": "PROBE-B"}]`
	if row, ok := chat.HistoryOf(q.Conversation); ok {
		probe := chat.Message{Role: chat.User, Extra: []chat.Field{{Name: "content", JSON: parts}}}
		text, _ := row.Template.Render(chat.Conversation{Messages: []chat.Message{probe}}, true) // empty after an error
		if strings.Contains(text, "PROBE-APROBE-B") {                                            // the template itself joins them
			return ""
		}
	}
	return "\n"
}

// OpenRequest renders a request with the template and the thinking mode of the row q. A prompt of more than
// maxTokens gives an imagefeed.LengthError.
func OpenRequest(q data.Question, tok *tokenizer.Tokenizer, r Request, images *imagefeed.EpisodeImages, maxTokens int) (*Chat, error) {
	request, urls := r.Conversation, r.ImageURLs
	row, ok := chat.HistoryOf(q.Conversation)
	if !ok {
		return nil, errRendered
	}
	c := &Chat{
		Question: q, Input: chat.MessagesJSON(request.Messages), tok: tok,
		history: row.With(request), schemas: cmp.Or(request.Tools, "[]"), fields: r.Fields,
	}
	if atLeast := (len(c.Input) + len(c.schemas)) / maxTokenBytes; atLeast > maxTokens {
		return nil, &imagefeed.LengthError{Tokens: atLeast, Limit: maxTokens}
	}
	var err error
	if c.tools, err = score.ParseTools(c.schemas); err != nil {
		return nil, err
	}
	if err := row.Template.CheckTools(); err != nil && len(c.tools) > 0 {
		return nil, fmt.Errorf("%w; %s", err, templateFix(q))
	}
	escaped := escapeRequest(tok, request)
	prompt, err := row.With(escaped).Prompt()
	if r.Continue {
		prompt, err = continuedPrompt(row, escaped)
	}
	if urls != nil {
		err = cmp.Or(row.Template.CheckImages(request), err, request.CheckPads(prompt))
	}
	if err == nil && prompt == "" {
		err = errors.New("the chat template prints nothing for these messages")
	}
	if err != nil {
		return nil, err
	}
	c.Question.Prompt = chat.UnescapeTokens(prompt)
	c.inReasoning = chat.OpensReasoning(prompt)
	if r.Continue {
		c.inReasoning = endsInReasoning(request.Messages[len(request.Messages)-1].Content, false)
	}
	c.Question.PromptIDs, err = images.Expand(tok, chat.EncodeEscaped(tok, nil, prompt), nil, urls, maxTokens)
	return c, err
}

// continuedPrompt renders a request up to the end of its last message's text, as transformers' continue_final_message does.
func continuedPrompt(row *chat.History, c chat.Conversation) (string, error) {
	const mark = "PROBE-CONTINUATION"
	variables := row.With(c).AllVariables()
	c.Variables = nil
	for name, value := range variables {
		c.Variables = append(c.Variables, chat.Field{Name: name, JSON: string(value)})
	}
	c.Messages = slices.Clone(c.Messages)
	c.Messages[len(c.Messages)-1].Content += mark + " "
	text, err := row.Template.Render(c, false)
	end := strings.LastIndex(text, mark)
	switch {
	case end < 0:
		return "", cmp.Or(err, errors.New("continue_final_message: the chat template does not print the last message"))
	case strings.HasPrefix(text[end:], mark+" "):
		return text[:end], nil
	}
	return strings.TrimRightFunc(text[:end], unicode.IsSpace), nil // the template trims messages
}

var jsonString = lazyregexp.New(`"(?:[^"\\]|\\.)*"`)

// escapeRequest keeps a request's text from becoming special tokens, and a tool's result from becoming any added token.
func escapeRequest(tok *tokenizer.Tokenizer, c chat.Conversation) chat.Conversation {
	escapeJSON := func(document string) string {
		return jsonString.ReplaceAllStringFunc(document, func(quoted string) string {
			return string(gjson.AppendJSONString(nil, chat.EscapeTokens(specialTokens{tok}, gjson.Parse(quoted).Str)))
		})
	}
	c.Tools = escapeJSON(c.Tools)
	c.Messages = slices.Clone(c.Messages)
	for i, m := range c.Messages {
		var hidden chat.Tokenizer = specialTokens{tok}
		if m.Role == chat.Tool {
			hidden = tok
		}
		var content strings.Builder
		for part, isImage := range m.Parts() {
			if isImage {
				content.WriteString(chat.ImagePart(""))
			} else {
				content.WriteString(chat.EscapeTokens(hidden, part))
			}
		}
		c.Messages[i] = chat.Message{Role: m.Role, Content: content.String()}
		for _, f := range m.Extra {
			c.Messages[i].Extra = append(c.Messages[i].Extra, chat.Field{Name: f.Name, JSON: escapeJSON(f.JSON)})
		}
	}
	return c
}

// Parsing says how AddReply divides a reply.
type Parsing struct {
	MaxCalls int // that are returned: 0 leaves them in the content, and a negative number means all
	// SeparateReasoning takes the reasoning out of any reply. Otherwise only one that is parsed for calls loses it.
	SeparateReasoning bool
}

// AddReply appends the reply to a request. A malformed call stays in the content, with all other calls.
func (c *Chat) AddReply(text string, p Parsing) (turn score.Turn) {
	inReasoning := c.inReasoning || p.SeparateReasoning && c.closesUnopenedBlock(text)
	parsed := false
	if p.MaxCalls != 0 && len(c.tools) > 0 {
		turn, parsed = c.tools.ParseTurn(text, inReasoning)
	}
	switch {
	case parsed:
	case p.SeparateReasoning && c.HasReasoning(text):
		turn, _ = score.Tools(nil).ParseTurn(text, inReasoning) // only a call can be malformed
	default:
		turn = score.Turn{Content: text}
	}
	if p.MaxCalls > 0 && len(turn.Calls) > p.MaxCalls {
		turn.Calls = turn.Calls[:p.MaxCalls]
	}
	c.appendTurn(turn)
	return turn
}

// HasReasoning reports whether a reply to the prompt has a think block, or a part of one.
func (c *Chat) HasReasoning(reply string) bool {
	return c.inReasoning || strings.Contains(reply, "<think>") || c.closesUnopenedBlock(reply)
}

// closesUnopenedBlock reports whether a reply has left out its first <think>, although the prompt allows reasoning.
func (c *Chat) closesUnopenedBlock(reply string) bool {
	before, _, closes := strings.Cut(reply, "</think>")
	return closes && !strings.Contains(before, "<think>") && !strings.HasSuffix(strings.TrimSpace(c.Question.Prompt), "</think>")
}

// Continues reports whether c's prompt begins with the messages of earlier, whose reasoning it may lack.
func (c *Chat) Continues(earlier *Chat) bool {
	own, start := c.history.Messages(), earlier.Messages()
	return len(own) >= len(start) && slices.EqualFunc(own[:len(start)], start, func(a, b chat.Message) bool {
		if a.Role == chat.Assistant && b.Role == chat.Assistant {
			return strings.HasSuffix(strings.TrimSpace(b.Content), strings.TrimSpace(a.Content))
		}
		return a.Role == b.Role && a.Content == b.Content
	})
}
