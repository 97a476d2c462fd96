package endpoint

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// client sends the requests of one episode, within a synctest bubble.
type client struct {
	*Server
	session *Session
}

// request returns the call, or nil if the request has made none.
func (c client) request(ctx context.Context, body, retries string) (*Call, <-chan *httptest.ResponseRecorder) {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, chatPath, strings.NewReader("{"+body+"}"))
	r.Header.Set("X-Stainless-Retry-Count", retries)
	response := send(c.Server, c.session.key, r)
	synctest.Wait()
	if calls := c.Take(); calls != nil {
		return calls[0], response
	}
	return nil, response
}

func withClient(t *testing.T, change func(*Options), test func(*testing.T, client)) {
	s, o := newServer(t)
	change(&o)
	synctest.Test(t, func(t *testing.T) { test(t, client{s, s.open(0, o)}) })
}

func TestAbandonedCallsAreRefundedUpToABound(t *testing.T) {
	withClient(t, func(o *Options) { o.MaxCalls = 2 }, func(t *testing.T, c client) {
		abandon := func() *Call {
			ctx, disconnect := context.WithCancel(t.Context())
			defer synctest.Wait()
			defer disconnect()
			call, _ := c.request(ctx, hello, "0")
			return call
		}
		first := abandon()
		abandon()
		abandon()
		retry, _ := c.request(t.Context(), hello, "0")
		if !first.IsDropped() || retry == nil || retry.Seed != first.Seed {
			t.Fatalf("the retry %+v does not have the seed %d", retry, first.Seed)
		}
		accepted := 4
		for next := abandon(); next != nil; next = abandon() {
			accepted++
			if next.Seed == first.Seed {
				t.Fatal("an equal request has the same seed")
			}
		}
		if accepted != 2*maxAttempts {
			t.Errorf("%d requests were accepted", accepted)
		}
	})
}

func TestRetryReplacesItsPredecessor(t *testing.T) {
	withClient(t, func(o *Options) { o.MaxCalls = 1 }, func(t *testing.T, c client) {
		first, _ := c.request(t.Context(), hello, "0")
		second, response := c.request(t.Context(), hello, "1")
		if !first.IsDropped() || second == nil || second.Seed != first.Seed {
			t.Fatalf("the retry %+v has not replaced a pending call", second)
		}
		second.Answer(c.tok.Encode(nil, "Yes"), 4, false)
		unread := (<-response).Body.String()
		third, response := c.request(t.Context(), hello, "2")
		replies, _ := c.session.Answered()
		if got := (<-response).Body.String(); third != nil || got != unread || replies != 1 || c.session.Activity().Pending {
			t.Errorf("the retry of an answered call got %s, and the episode has %d replies", got, replies)
		}
		if _, response = c.request(t.Context(), hello, "0"); (<-response).Code != http.StatusBadRequest {
			t.Error("a second call was accepted")
		}
	})
}

func TestSeparateReasoning(t *testing.T) {
	const (
		tools = `, "tools": [{"function": {"name": "f"}}]`
		call  = `<tool_call>{"name": "f"}</tool_call>`
		off   = `, "chat_template_kwargs": {"enable_thinking": false}`
	)
	withClient(t, func(o *Options) { o.SeparateReasoning, o.MaxCalls = true, 99 }, func(t *testing.T, c client) {
		for _, x := range []struct{ fields, reply, want string }{
			{"", "Not south.</think>\n\nnorth", `["Not south.","north",0]`},
			{"", "Unfinished, so south", `["Unfinished, so south","",0]`},
			{tools, "Hm</think><tool_call>{", `["Hm","<tool_call>{",0]`},
			{tools, "Maybe " + call + "</think>No.", `["Maybe <tool_call>{\"name\": \"f\"}</tool_call>","No.",0]`},
			{tools, "Hm</think>" + call + call, `["Hm","",2]`},
			{tools + `, "parallel_tool_calls": false`, "Hm</think>" + call + call, `["Hm","",1]`},
			{tools + `, "tool_choice": "none"`, "Hm</think><tool_call>", `["Hm","<tool_call>",0]`},
			{`, "include_reasoning": false`, "Hm</think>north", `["","north",0]`},
			{off, " north ", `[""," north ",0]`},
			{`, "reasoning_effort": "none"`, "north", `["","north",0]`},
		} {
			sent, response := c.request(t.Context(), hello+x.fields, "")
			sent.Answer(c.tok.Encode(nil, x.reply), 1, false)
			m, want := gjson.Get((<-response).Body.String(), "choices.0.message"), gjson.Parse(x.want).Array()
			if m.Get("reasoning_content").Str != want[0].Str || m.Get("content").Str != want[1].Str || m.Get("tool_calls.#").Int() != want[2].Int() {
				t.Errorf("%q with %s: got %s, want %s", x.reply, x.fields, m.Raw, x.want)
			}
		}
		if warnings := c.AddReports(c.TakeReport()); warnings != nil {
			t.Errorf("got %q", warnings)
		}
		c.request(t.Context(), `"messages": [{"role": "user", "content": "Reason in <think> tags."}]`, "")
		if warnings := c.AddReports(c.TakeReport()); len(warnings) != 1 || !strings.Contains(warnings[0], "read reasoning_content") {
			t.Errorf("a prompt that asks for the tags gives %q", warnings)
		}
	})
}

func TestFieldsThatChangeThePrompt(t *testing.T) {
	const (
		parts    = `"messages": [{"role": "user", "content": [{"type": "text", "text": "A"}, {"type": "text", "text": "B"}]}]`
		prefill  = `"continue_final_message": true, "messages": [{"role": "user", "content": "Q"}, {"role": "assistant", "content": "So "}]`
		loop     = "{% for m in messages %}<|im_start|>{{ m.role }}:CONTENT<|im_end|>{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant:{% endif %}"
		plain    = "{{ m.content }}"
		withList = "{% if m.content is string %}{{ m.content }}{% else %}{% for p in m.content %}{{ p.text }}{% endfor %}{% endif %}"
	)
	for _, x := range []struct{ content, body, end string }{
		{plain, parts, ":A\nB<|im_end|><|im_start|>assistant:"},
		{"{{ '' + m.content }}", parts, ":A\nB<|im_end|><|im_start|>assistant:"},
		{withList, parts, ":AB<|im_end|><|im_start|>assistant:"},
		{plain, prefill, "Q<|im_end|><|im_start|>assistant:So "},
		{"{{ m.content | trim }}", prefill + `, "add_generation_prompt": false`, "Q<|im_end|><|im_start|>assistant:So"},
	} {
		withClient(t, func(o *Options) {
			template, err := chat.New(strings.Replace(loop, "CONTENT", x.content, 1), "")
			must(t, err)
			messages := []chat.Message{{Role: chat.User, Content: "Q"}, {Role: chat.Assistant}}
			q, err := template.Question(chat.Conversation{Messages: messages}, chat.Style{})
			must(t, err)
			o.Prompt.Conversation = q.History
		}, func(t *testing.T, c client) {
			call, _ := c.request(t.Context(), x.body+`, "stop": ["\n"], "temperature": 1`, "")
			if got := call.Chat.Question.Prompt; !strings.HasSuffix(got, x.end) {
				t.Errorf("%s: the prompt is %q, want the end %q", x.content, got, x.end)
			}
			if example := call.Chat.Request(); gjson.Get(example, "stop.0").Str != "\n" || gjson.Get(example, "temperature").Exists() {
				t.Errorf("the example request is %s", example)
			}
		})
	}
}

func TestModelsAreListed(t *testing.T) {
	s, o := newServer(t)
	w := <-send(s, s.open(0, o).key, httptest.NewRequest(http.MethodGet, "/v1/models", nil))
	if w.Code != http.StatusOK || gjson.Get(w.Body.String(), "data.0.id").Str != "tuned" {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}
