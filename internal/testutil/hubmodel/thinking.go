package hubmodel

import (
	_ "embed"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

//go:embed thinking.jinja
var thinkingTemplate string

// ContentOnlyTemplate has the traits of SmolLM3's: it prints neither reasoning fields nor tool_calls,
// takes flags from the system message, and prints the date and the thinking mode there.
//
//go:embed contentonly.jinja
var ContentOnlyTemplate string

// ThinkingKinds are the ways in which published templates place think blocks.
var ThinkingKinds = []string{
	"optional", // Qwen3: in the last reply, and in those with reasoning since the last question; the model opens it
	"latest",   // Qwen3.5 and 3.6: in all replies since the last question; the prompt opens it
	"kept",     // Qwen3.8: in all replies; thinking also adds a system text
	"forced",   // Qwen3-Thinking-2507: as latest, without enable_thinking
	"stripped", // DeepSeek-R1's distills: in no reply, although the prompt always opens one
}

// ThinkingTemplate returns a chat template of one of the ThinkingKinds.
func ThinkingTemplate(kind string) string {
	return "{% set kind = '" + kind + "' %}" + thinkingTemplate
}

// Message is one of a Chat, with the fields of a JSONL row.
type Message = map[string]any

// Chat is a row of messages.
type Chat struct {
	Messages []Message       `json:"messages"`
	Tools    json.RawMessage `json:"tools,omitempty"`
}

// RandomChats returns chats of up to that many turns. Some have a system prompt, reasoning in some
// or all replies, tool calls, untrained replies, or whitespace that merges with a prompt's end.
func RandomChats(r *rand.Rand, n, turns int) (chats []Chat) {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	text := func() string {
		return pick("", "", "", "", "", "\n", " ") + pick("a", "Yes.", "e\u0301", "b\n\nc", "7 <", "x y") + pick("", "", "!", "?", "z", " \n")
	}
	for range n {
		var c Chat
		add := func(role, content string) Message {
			c.Messages = append(c.Messages, Message{"role": role, "content": content})
			return c.Messages[len(c.Messages)-1]
		}
		reasoning := r.IntN(3) // in halves of the replies
		reply := func(content string) Message {
			m := add("assistant", content)
			if r.IntN(2) < reasoning {
				m["reasoning_content"] = pick("Hm.", "So\nthen")
			}
			if r.IntN(6) == 0 {
				m["weight"] = 0
			}
			return m
		}
		if r.IntN(2) == 0 {
			add("system", pick("Be brief.", "Be kind."))
		}
		if r.IntN(3) == 0 {
			c.Tools = json.RawMessage(`[{"type":"function","function":{"name":"ls"}}]`)
		}
		for range 1 + r.IntN(turns) {
			add("user", text())
			for calls := r.IntN(3); c.Tools != nil && calls > 0; calls-- {
				reply(pick("", "Wait."))["tool_calls"] = json.RawMessage(`[{"type":"function","function":{"name":"ls","arguments":{"d":"s"}}}]`)
				add("tool", text())
			}
			reply(text())
		}
		delete(c.Messages[len(c.Messages)-1], "weight")
		chats = append(chats, c)
	}
	return chats
}

// RowPerReply returns, for each trained reply, a chat that trains nothing else. It ends before the next
// question, since the replies up to there decide the thinking mode.
func RowPerReply(chats []Chat) (rows []Chat) {
	for _, c := range chats {
		masked := slices.Clone(c.Messages)
		for i, m := range masked {
			if m["role"] == "assistant" {
				masked[i] = maps.Clone(m)
				masked[i]["weight"] = 0
			}
		}
		for i, m := range c.Messages {
			if m["role"] != "assistant" || m["weight"] != nil {
				continue
			}
			end := i + 1
			for end < len(masked) && masked[end]["role"] != "user" {
				end++
			}
			rows = append(rows, Chat{slices.Concat(masked[:i], []Message{m}, masked[i+1:end]), c.Tools})
		}
	}
	return rows
}

// JSONL returns the chats as the text of a file.
func JSONL(chats []Chat) string {
	var b strings.Builder
	for _, c := range chats {
		_ = json.NewEncoder(&b).Encode(c) // cannot fail
	}
	return b.String()
}
