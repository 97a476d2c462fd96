package openai

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// Request is a chat completion if it has Messages, and otherwise a text completion of Prompt.
type Request struct {
	Model          string                     `json:"model"`
	Prompt         string                     `json:"prompt,omitempty"`
	Messages       json.RawMessage            `json:"messages,omitempty"`
	Tools          json.RawMessage            `json:"tools,omitempty"`
	TemplateKwargs map[string]json.RawMessage `json:"chat_template_kwargs,omitempty"`
	MaxTokens      int                        `json:"max_tokens"`
	Temperature    *float64                   `json:"temperature,omitempty"` // nil leaves it to the server
	// SkipSpecialTokens is vLLM's, and nil unless it is needed, because some servers reject unknown fields.
	SkipSpecialTokens *bool `json:"skip_special_tokens,omitempty"`
	// Media is also vLLM's, and nil without a video.
	Media *MediaOptions `json:"media_io_kwargs,omitempty"`
}

// MediaOptions tell vLLM how to read the media of a request.
type MediaOptions struct {
	Video VideoOptions `json:"video"`
}

// VideoOptions give the times of a video that is sent as JPEG frames.
type VideoOptions struct {
	FPS     float64 `json:"fps"` // of the original
	Indices []int   `json:"frames_indices"`
	Length  int     `json:"total_num_frames"`
	Frames  int     `json:"num_frames"` // the server drops any beyond
}

// Reply is the first choice of a response.
type Reply struct {
	Content, Reasoning string
	Calls              []Call
	CutOff             bool // by MaxTokens or the context length
	PromptTokens       int  // 0 if the server does not report them
}

// Call is a tool call that the server has parsed.
type Call struct {
	Name      string
	Arguments string // JSON, unless the model wrote a malformed call
}

// Models returns the names that the server lists.
func (c *Client) Models(ctx context.Context) (names []string, _ error) {
	response, err := c.call(ctx, http.MethodGet, "/models", nil)
	for _, id := range response.Get("data.#.id").Array() {
		names = append(names, c.redactReply(id.String()))
	}
	return names, err
}

// Complete sends a request. A response without a finished reply is an error.
func (c *Client) Complete(ctx context.Context, r Request) (Reply, error) {
	path := "/completions"
	if r.Messages != nil {
		path = "/chat/completions"
	}
	body, err := json.Marshal(r)
	if err != nil {
		return Reply{}, err
	}
	response, err := c.call(ctx, http.MethodPost, path, body)
	if err != nil {
		return Reply{}, err
	}
	choice := response.Get("choices.0")
	message := choice.Get("message")
	finish := choice.Get("finish_reason").Str
	content := cmp.Or(message.Get("content").Str, choice.Get("text").Str)
	if finish == "content_filter" {
		return Reply{}, fmt.Errorf("%s%s: the server's content filter withheld the reply (finish_reason is content_filter)", c.url, path)
	}
	if finish == "" && content == "" && !message.Get("tool_calls.0").Exists() || finish == "abort" || finish == "error" {
		return Reply{}, fmt.Errorf("%s%s: the response has no finished reply: %s", c.url, path, c.excerpt(response.Raw))
	}
	for _, part := range message.Get("content.#.text").Array() {
		content += part.Str
	}
	reply := Reply{
		Content:      c.redactReply(content),
		Reasoning:    c.redactReply(cmp.Or(message.Get("reasoning_content").Str, message.Get("reasoning").Str)),
		CutOff:       finish == "length",
		PromptTokens: int(response.Get("usage.prompt_tokens").Int()),
	}
	for _, function := range message.Get("tool_calls.#.function").Array() {
		arguments := cmp.Or(function.Get("arguments").String(), "{}")
		reply.Calls = append(reply.Calls, Call{c.redactReply(function.Get("name").Str), c.redactReply(arguments)})
	}
	return reply, nil
}
