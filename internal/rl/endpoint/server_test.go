package endpoint

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/rl/reward"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newServer returns a server for a toy model with tools and images, and the options of an episode.
func newServer(t testing.TB) (*Server, Options) {
	dir := t.TempDir()
	must(t, errors.Join(hubmodel.Write(dir, 3), hubmodel.AddImageSupport(dir)))
	tok, err := tokenizer.Load(filepath.Join(dir, "tokenizer.json"))
	must(t, err)
	template, err := chat.New(hubmodel.ToolTemplate(), dir)
	must(t, err)
	q, err := template.Question(chat.Conversation{
		Messages: []chat.Message{{Role: chat.User, Content: "Q"}, {Role: chat.Assistant}},
	}, chat.Style{})
	must(t, err)
	images, err := imagefeed.NewObservations(data.NewImageTable(data.Settings{}.ForImages(dir, 512)), 1)
	must(t, err)
	s, err := Listen(tok)
	must(t, err)
	t.Cleanup(s.Close)
	row := &data.Prompt{Conversation: q.History}
	return s, Options{Prompt: row, MaxCalls: 8, MaxPromptTokens: 1000, MaxTokens: 100, Images: images}
}

const chatPath, hello = "/v1/chat/completions", `"messages": [{"role": "user", "content": "Hi"}]`

// post sends a request in the background. The channel gets its response.
func post(ctx context.Context, s *Server, key, path, body string) <-chan *httptest.ResponseRecorder {
	return send(s, key, httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(body)))
}

func send(s *Server, key string, r *http.Request) <-chan *httptest.ResponseRecorder {
	done := make(chan *httptest.ResponseRecorder, 1)
	r.Header.Set("Authorization", "Bearer "+key)
	go func() {
		w := httptest.NewRecorder()
		defer func() {
			if aborted := recover(); aborted != nil && aborted != http.ErrAbortHandler {
				panic(aborted)
			}
			done <- w
		}()
		s.ServeHTTP(w, r)
	}()
	return done
}

func withImages(text string, urls ...string) string {
	parts := fmt.Sprintf(`{"type": "text", "text": %q}`, text)
	for _, url := range urls {
		parts += fmt.Sprintf(`, {"type": "image_url", "image_url": {"url": %q}}`, url)
	}
	return `{"messages": [{"role": "user", "content": [` + parts + "]}]}"
}

func pngURL(seed uint64) string {
	return chat.Base64URL + base64.StdEncoding.EncodeToString(hubmodel.PNG(8, 8, seed))
}

var badRequests = map[string]string{
	`[1`:                               "not a JSON object",
	`{"messages": []}`:                 "there are none",
	`{"messages": [{"content": "a"}]}`: "message 1",
	`{"n": 2, ` + hello + "}":          "only 1",
	`{"stop": [""], ` + hello + "}":    "stop:",
	`{"tools": [{"type": "web_search"}], ` + hello + "}":               "tool 1",
	`{"tool_choice": "required", ` + hello + "}":                       "cannot be forced",
	`{"response_format": {"type": "json_object"}, ` + hello + "}":      "cannot be constrained",
	`{"a": ` + strings.Repeat("[", 99) + strings.Repeat("]", 99) + "}": "nested",
	withImages("", "https://images.example/a.png"):                     "not fetched",
	withImages("", "a.png"):                                            "not fetched",
	withImages("", pngURL(1)[:90]):                                     "image 1",
	withImages("", pngURL(1), pngURL(2)):                               "max_episode_images",
	withImages(strings.Repeat("a", 1000), pngURL(1)):                   `"context_length_exceeded","message":"This model's maximum context length is 1000 tokens.`,
	`{"messages": [` + strings.Repeat("1,", maxMessages) + "1]}":       "This model's maximum context length is",
	`{"structured_outputs": {"choice": ["a"]}, ` + hello + "}":         "structured_outputs: output cannot be constrained",
	`{"functions": [{"name": "f"}], ` + hello + "}":                    "functions: is not supported",
	`{"stop_token_ids": [5], ` + hello + "}":                           "stop_token_ids: is not supported",
	`{"add_generation_prompt": false, ` + hello + "}":                  "needs continue_final_message",
	`{"continue_final_message": true, ` + hello + "}":                  "must be the assistant's",
}

func TestRefusedRequestsLeaveNothing(t *testing.T) {
	s, o := newServer(t)
	session := s.open(0, o)
	check := func(key, path, body string, status int, want string) {
		t.Helper()
		if w := <-post(t.Context(), s, key, path, body); w.Code != status || !strings.Contains(w.Body.String(), want) {
			t.Errorf("%.200s: got %d %s, want %q", body, w.Code, w.Body, want)
		}
	}
	for body, want := range badRequests {
		check(session.key, chatPath, body, 400, want)
	}
	if o.Images.Len() > 0 || session.Activity() != (reward.Activity{}) || s.Take() != nil {
		t.Errorf("%d images and %+v remain", o.Images.Len(), session.Activity())
	}
	check(session.key, "/v1/responses", "{}", 400, "OpenAIChatCompletionsModel")
	session.Images = nil
	check(session.key, chatPath, strings.Repeat(" ", maxTextBody+1), 400, "This model's maximum context length is 1000 tokens. However, your request has more than 8 MiB")
	session.MaxCalls = 0
	check(session.key, chatPath, "{"+hello+"}", 400, "max_episode_calls_exceeded")
	check("other", chatPath, "{"+hello+"}", 401, "model.api_key")
	session.End()
	check(session.key, chatPath, "{"+hello+"}", 401, "model.api_key")
	report := s.TakeReport()
	if got, want := fmt.Sprint(report.Refusals), "map[api_key:2 context_length:3 invalid:11 max_calls:1 unsupported:8]"; got != want {
		t.Errorf("the refusals are %s, want %s", got, want)
	}
	warnings := strings.Join(s.AddReports(report, report), "\n")
	for _, name := range []string{"structured_outputs", "functions", "tool_choice", "refusals/context_length", "refusals/api_key"} {
		if strings.Count(warnings, name+":")+strings.Count(warnings, name+" counts") != 1 {
			t.Errorf("want one warning of %s in:\n%s", name, warnings)
		}
	}
	if !strings.HasPrefix(s.URL, "http://127.0.0.1:") || s.http.IdleTimeout+s.http.ReadTimeout > 0 {
		t.Errorf("%s is not on loopback, or closes idle connections", s.URL)
	}
}

func TestResponses(t *testing.T) {
	s, o := newServer(t)
	const call = `Hm</think><tool_call>{"name": "f", "arguments": {"a": 1}}</tool_call>`
	synctest.Test(t, func(t *testing.T) {
		session := s.open(0, o)
		for fields, want := range map[string]map[string]string{
			`"n": null, "temperature": 0`:                                   {"message.content": call, "finish_reason": "stop"},
			`"stop": ["call>", "m</t"]`:                                     {"message.content": "H"},
			`"stop": ["call>", "m</t"], "include_stop_str_in_output": true`: {"message.content": "Hm</t"},
			`"functions": [], "echo": false, "top_logprobs": 2`:             {"message.content": call},
			`"include_reasoning": false, "stop": ["<tool_c"]`:               {"message.content": "", "message.reasoning_content": ""},
			`"stream": true, "temperature": 1`:                              {"delta.content": call},
			`"tools": [{"type": "function", "function": {"name": "f", "strict": true}}]`: {
				"message.reasoning_content": "Hm", "message.tool_calls.0.function.arguments": `{"a":1}`, "finish_reason": "tool_calls",
			},
		} {
			response := post(t.Context(), s, session.key, chatPath, "{"+hello+", "+fields+"}")
			time.Sleep(time.Minute + time.Second)
			s.Take()[0].Answer(s.tok.Encode(nil, call), 1, false)
			body, hasKeepAlives := strings.CutPrefix((<-response).Body.String(), strings.Repeat("\n", 30))
			for path, value := range want {
				if got := gjson.Get(strings.TrimPrefix(body, "data: "), "choices.0."+path).Str; got != value || !hasKeepAlives {
					t.Errorf("%s: %s is %q in %q", fields, path, got, body)
				}
			}
		}
		report := s.TakeReport()
		warnings := strings.Join(s.AddReports(report), "\n") + "\n"
		for _, want := range []string{`sampling: "temperature"` + "\n", `support them: "top_logprobs"` + "\n", `"strict" of`, "set train.grpo.separate_reasoning"} {
			if strings.Count(warnings, want) != 1 {
				t.Errorf("want %q once in:\n%s", want, warnings)
			}
		}
		want := record.Agent{
			Tools: true, ReasoningSeparated: true, ReasoningInContent: true, DroppedToolFields: "strict", VLLMFields: "include_stop_str_in_output",
			StopStrings: 2,
		}
		if again := s.AddReports(report); again != nil || s.Agent() != want {
			t.Errorf("got the second warnings %q, and %+v", again, s.Agent())
		}
	})
}

func FuzzRequest(f *testing.F) {
	s, o := newServer(f)
	for body := range badRequests {
		f.Add(body)
	}
	f.Add(withImages("<|image_pad|>", pngURL(1)))
	f.Add(`{"tools": [{"function": {"name": "\u003c|image_pad|>"}}], "messages": [{"role": "user", "content": "a"}, ` +
		`{"role": "assistant", "tool_calls": [{"function": {"name": "f", "arguments": "{\"a\": \"<|image_pad|>\"}"}}]}, {"role": "tool", "content": "<|image_pad|>"}]}`)
	pad := s.tok.Encode(nil, chat.ImagePad)[0]
	f.Fuzz(func(t *testing.T, body string) {
		r, err := parseRequest([]byte(body), o.Prompt.Question)
		if err != nil {
			return
		}
		session := s.open(0, o)
		defer o.Images.Clear()
		defer session.End()
		c, err := session.newCall(t.Context(), r)
		if err != nil {
			return
		}
		ids := c.Chat.Question.PromptIDs
		if len(ids) == 0 || len(ids) > o.MaxPromptTokens || slices.Contains(ids, pad) || !json.Valid([]byte(c.Chat.Input)) {
			t.Errorf("%q was accepted as %v", body, ids)
		}
	})
}
