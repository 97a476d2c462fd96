package columns

import (
	"fmt"
	"slices"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// This file recognizes logs whose replies cannot be trained as they are.

// IsHalfOfBatch reports whether the rows are only the requests, or only the results, of OpenAI's or Anthropic's batch API.
func (t *Table) IsHalfOfBatch() bool {
	hasRequests := t.column("body").holdsRequests() || t.column("params").holdsRequests()
	hasResults := t.Has("response.body") || t.Has("result.message")
	return t.Has("custom_id") && hasRequests != hasResults
}

var eventStream = lazyregexp.New(`^(?:event: *[\w.]+\s+)?data: *\{"`)

// StreamedReplies returns a column of server-sent events beside logged requests, or "". It is "" too if the log also has the assembled replies.
func (t *Table) StreamedReplies() string {
	i := slices.IndexFunc(t.columns, func(c *column) bool {
		return c.most(func(v gjson.Result) bool { return eventStream.MatchString(v.Str) })
	})
	if i < 0 {
		return ""
	}
	streams := t.columns[i]
	isAssembled := func(c *column) bool {
		isReply := c.holdsReplies() || c.endsWithReply() || c.rank(replyNames) >= 0
		return isReply && !streams.isWithin(c) && len(c.filled) >= len(streams.filled)
	}
	if !slices.ContainsFunc(t.columns, (*column).holdsRequests) || slices.ContainsFunc(t.columns, isAssembled) {
		return ""
	}
	return streams.path
}

// WrappedReplies returns the key of the only member, if the chats at path end with an object that holds only sentences.
// If each chat is one question with that reply, unwrapped reads their texts.
func (t *Table) WrappedReplies(path string) (key string, unwrapped *Names) {
	c := t.column(path)
	var keys []string
	for _, v := range c.filled {
		if key := wrapperKey(v.Array()); key != "" {
			keys = append(keys, key)
		}
	}
	if !c.isMajority(len(keys)) {
		return "", nil
	}
	key = keys[len(keys)-1]
	if slices.ContainsFunc(c.filled, func(v gjson.Result) bool { return len(v.Array()) != 2 || v.Get("0.content").Str == "" }) {
		return key, nil
	}
	return key, &Names{Prompt: t.PromptOf(path + ".0.content"), Answers: []string{fmt.Sprintf("%s.1.content.%s", path, key)}}
}

// wrapperKey returns that key for one chat, or "".
func wrapperKey(messages []gjson.Result) string {
	if len(messages) == 0 || chat.RoleOf(messages[len(messages)-1]) != chat.Assistant {
		return ""
	}
	members := messages[len(messages)-1].Get("content").Map()
	for key, text := range members {
		if len(members) == 1 && text.Type == gjson.String && hasSentences(text) {
			return key
		}
	}
	return ""
}
