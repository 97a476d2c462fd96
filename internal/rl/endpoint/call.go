package endpoint

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/rl/toolchat"
)

// StallLimit is how long calls wait on an idle rank before they take the KV caches of other episodes. Without
// that, episodes that await each other would deadlock.
const StallLimit = time.Second

// Call is an accepted request.
type Call struct {
	Session   *Session
	Number    int            // in the order of the episode's requests
	Chat      *toolchat.Chat // has the prompt's tokens, and the reply after Answer
	MaxTokens int
	*attempt

	request    request
	response   chan []byte
	isRepeated bool // it is the retry of an answered call, and response already has that answer
}

// ID returns that of the call's response.
func (c *Call) ID() string { return fmt.Sprintf("chatcmpl-%016x", c.Seed) }

// IsDropped reports whether the client no longer waits for the reply.
func (c *Call) IsDropped() bool { return c.client.Err() != nil || c.Session.HasEnded() }

// HasStopString reports whether the last token of a reply completes one of the request's stop strings.
func (c *Call) HasStopString(reply []int32) bool {
	return slices.ContainsFunc(c.request.stops, func(stop string) bool {
		return strings.Contains(c.decode(reply[max(len(reply)-len(stop), 0):]), stop)
	})
}

func (c *Call) decode(ids []int32) string {
	tok := c.Session.server.tok
	if c.request.keepsSpecial {
		return strings.ToValidUTF8(string(tok.Decode(nil, ids)), "\uFFFD")
	}
	return toolchat.VisibleText(tok, ids)
}

// cutAtStop returns the text before the first stop string, or through it if the request says so.
func (c *Call) cutAtStop(text string) string {
	begin, end := len(text), len(text)
	for _, stop := range c.request.stops {
		if i := strings.Index(text, stop); i >= 0 && i < begin {
			begin, end = i, i+len(stop)
		}
	}
	if c.request.keepsStop {
		return text[:end]
	}
	return text[:begin]
}

// addReply parses a reply's text, and reports where its reasoning went.
func (c *Call) addReply(text string) score.Turn {
	parsing := toolchat.Parsing{MaxCalls: -1, SeparateReasoning: c.Session.SeparateReasoning || c.request.noReasoning}
	if c.request.noCalls {
		parsing.MaxCalls = 0
	} else if c.request.oneCall {
		parsing.MaxCalls = 1
	}
	turn := c.Chat.AddReply(text, parsing)
	inContent := !parsing.SeparateReasoning && turn.Content == text && text != "" && c.Chat.HasReasoning(text)
	c.Session.server.note(func(r *Report) { r.addReply(turn.Reasoning != "", inContent) })
	return turn
}

// Answer sends a reply, given without its stop token. tokens counts that too.
func (c *Call) Answer(reply []int32, tokens int, isCutOff bool) {
	turn := c.addReply(c.cutAtStop(c.decode(reply)))
	choice := object{"index": 0, "finish_reason": "stop"}
	if isCutOff {
		choice["finish_reason"] = "length"
	} else if turn.Calls != nil {
		choice["finish_reason"] = "tool_calls"
	}
	kind, field := "chat.completion", "message"
	if c.request.stream {
		kind, field = "chat.completion.chunk", "delta"
	}
	choice[field] = c.message(turn)
	prompt := len(c.Chat.Question.PromptIDs)
	body, _ := json.Marshal(object{
		"id": c.ID(), "object": kind, "created": 0, "model": reward.ModelName, "choices": []object{choice},
		"usage": object{"prompt_tokens": prompt, "completion_tokens": tokens, "total_tokens": prompt + tokens},
	})
	c.answer.Store(&body)
	c.response <- body
}

func (c *Call) message(turn score.Turn) object {
	m := object{"role": "assistant", "content": turn.Content}
	if turn.Reasoning != "" && !c.request.noReasoning {
		m["reasoning_content"] = turn.Reasoning
	}
	var calls []object
	for i, call := range turn.Calls {
		item := object{"id": fmt.Sprintf("call_%016x_%d", c.Seed, i), "type": "function", "function": object{"name": call.Name, "arguments": call.Arguments}}
		if c.request.stream {
			item["index"] = i
		}
		calls = append(calls, item)
	}
	if calls != nil {
		m["tool_calls"] = calls
	}
	return m
}
