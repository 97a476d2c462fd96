package chat

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"
)

// dropToolOptions removes the members of Anthropic's tool definitions that are meant for the API, and not for the model.
func (c *Conversation) dropToolOptions() {
	if !strings.Contains(c.Tools, `"input_schema"`) {
		return
	}
	tools, _ := mapList(c.Tools, func(tool gjson.Result) (string, error) {
		for _, name := range []string{"type", "cache_control", "defer_loading", "eager_input_streaming", "allowed_callers"} {
			if v := tool.Get(name); v.Exists() && v.Str != "function" && hasMember(tool, "input_schema") {
				tool = gjson.Parse(replaceMember(tool, name, "", ""))
				c.correct("the API options of Anthropic's tools are left out")
			}
		}
		return tool.Raw, nil
	})
	if tools != c.Tools {
		c.Tools = tools
		c.correct(toolsCorrection)
	}
}

// MergePrefill joins a logged response of Anthropic's API to the assistant message that ends its request, which it continues.
func (c *Conversation) MergePrefill() {
	n := len(c.Messages)
	if n < 2 {
		return
	}
	prefill := c.Messages[n-2]
	reply := &c.Messages[n-1]
	isPrefill := prefill.Role == Assistant && prefill.NoLoss && len(prefill.Extra) == 0
	if isPrefill && reply.Role == Assistant && !reply.NoLoss && reply.field("stop_reason") != "" {
		reply.Content = prefill.Content + reply.Content
		c.Messages = slices.Delete(c.Messages, n-2, n-1)
		c.correct("a prefill and its continuation are one reply")
	}
}
