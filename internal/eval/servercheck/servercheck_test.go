package servercheck_test

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"image/jpeg"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/config"
	"github.com/gofsdp/gofsdp/internal/base/exit"
	"github.com/gofsdp/gofsdp/internal/eval/task"
	"github.com/gofsdp/gofsdp/internal/inference"
	"github.com/gofsdp/gofsdp/internal/record"
	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

// promptTokens is the length of the prompts of chats, without thinking.
const promptTokens = 24

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// setUp writes rows, and a model without weights, to a new working directory.
func setUp(t *testing.T, rows string) {
	t.Chdir(t.TempDir())
	must(t, errors.Join(hubmodel.Write("model", 2), hubmodel.AddImageSupport("model"), os.Remove("model/model.safetensors")))
	must(t, os.WriteFile("rows.jsonl", []byte(rows), 0o666))
}

// chats returns ten rows whose answer is the prefix and the user's digit.
func chats(prefix string) (rows string) {
	for i := range 10 {
		rows += fmt.Sprintf(`{"messages": [{"role": "user", "content": "%d"}, {"role": "assistant", "content": "%s%[1]d"}]}`+"\n", i, prefix)
	}
	return rows
}

// response is a mock server's. Its zero fields are those of a correct one.
type response struct {
	status, extraTokens    int
	content, field, finish string
}

type responder func(request gjson.Result) response

func digit(request gjson.Result) string { return request.Get("messages.0.content").Str }

// evaluate writes replies.jsonl.
func evaluate(t *testing.T, s inference.Server, respond responder) (*record.Task, error) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/models" {
			fmt.Fprint(w, `{"data": [{"id": "base"}, {"id": "tuned"}]}`)
			return
		}
		body, _ := io.ReadAll(r.Body)
		x := respond(gjson.ParseBytes(body))
		w.WriteHeader(cmp.Or(x.status, http.StatusOK))
		fmt.Fprintf(w, `{"choices": [{"message": {%s "content": %q}, "finish_reason": %q}], "usage": {"prompt_tokens": %d}}`,
			x.field, x.content, cmp.Or(x.finish, "stop"), promptTokens+x.extraTokens)
	}))
	defer server.Close()
	var cfg config.Config
	config.Bind(&cfg)
	cfg.Data.CacheDir = "cache"
	s.URL = server.URL + "/v1"
	var replies bytes.Buffer
	task := task.Settings{Path: []string{"rows.jsonl"}, Batch: 4, MinAccuracy: 0.5}
	result, err := inference.Model{Name: "./model"}.TaskOnServer(t.Context(), s, task, cfg.Data, &replies, t.Logf)
	must(t, os.WriteFile("replies.jsonl", replies.Bytes(), 0o666))
	return result, err
}

func causes(findings []record.ServerFinding) (all string) {
	for _, f := range findings {
		all += f.Cause
	}
	return all
}

func TestDiagnosis(t *testing.T) {
	const label, sentence = "class_", "The digit that you have written is "
	sample := func(prefix string) responder {
		return func(r gjson.Result) response {
			if !r.Get("temperature").Exists() && digit(r) < "4" {
				return response{content: "other"}
			}
			return response{content: prefix + digit(r)}
		}
	}
	always := func(x response) responder { return func(gjson.Result) response { return x } }
	for name, c := range map[string]struct {
		prefix        string
		respond       responder
		correct       int
		warning, note string
	}{
		"sampled labels": {label, sample(label), 6, "sampling", ""},
		"sampled text":   {sentence, sample(sentence), 6, "", "sampling"},
		"thinking":       {label, always(response{extraTokens: -2}), 0, "thinking", ""},
		"template":       {label, always(response{extraTokens: 9}), 0, "template", ""},
		"reasoning":      {label, always(response{field: `"reasoning": "class_1",`}), 0, "reasoning", ""},
		"reasoning in the content": {label, func(r gjson.Result) response {
			return response{content: "<think></think>" + label + digit(r)}
		}, 10, "reasoning_parser", ""},
		"special tokens":                   {"<|im_start|>", func(r gjson.Result) response { return response{content: digit(r)} }, 0, "special_tokens", ""},
		"special tokens and other weights": {"<|im_start|>", always(response{content: "x"}), 0, "model", ""},
		"special tokens on request": {"<|im_start|>", func(r gjson.Result) response {
			if r.Get("skip_special_tokens").Type != gjson.False {
				return response{content: digit(r)}
			}
			return response{content: "<|im_start|>" + digit(r)}
		}, 10, "", ""},
		"stop token in the content": {label, func(r gjson.Result) response {
			return response{content: label + digit(r) + "<|im_end|>"}
		}, 0, "special_tokens", ""},
		"a second line": {label, func(r gjson.Result) response {
			return response{content: label + digit(r) + "\nNo"}
		}, 0, "model", ""},
		"no stop":       {label, always(response{content: "class_1class_1", finish: "length"}), 0, "no_stop", ""},
		"other weights": {label, always(response{content: "class_1"}), 1, "model", ""},
		"no usage":      {label, always(response{content: "class_1", extraTokens: -promptTokens}), 1, "model", "no_usage"},
	} {
		t.Run(name, func(t *testing.T) {
			setUp(t, chats(c.prefix))
			result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
				return response{content: c.prefix + digit(r)}
			})
			must(t, err)
			if s := result.Server; result.Score.Correct != 10 || causes(s.Warnings)+causes(s.Notes) != "" {
				t.Fatalf("a correct server got %+v", s)
			}
			result, err = evaluate(t, inference.Server{Model: "tuned", Against: "replies.jsonl"}, c.respond)
			must(t, err)
			s := result.Server
			if causes(s.Warnings) != c.warning || causes(s.Notes) != c.note || s.Against.SameAnswers != c.correct ||
				s.Against.Regressed != 10-c.correct || (result.Err() == nil) != (c.correct >= 5 && c.warning == "") {
				t.Errorf("got %+v, %+v", s, s.Against)
			}
			s.Against = nil
			if (result.Err() == nil) != (c.correct >= 5) {
				t.Errorf("with a minimum accuracy and no saved replies: %v", result.Err())
			}
			result.MinAccuracy = 0
			if (result.Err() == nil) != (c.warning == "") {
				t.Errorf("with neither: %v", result.Err())
			}
		})
	}
}

func TestWholeFloatInAPromptGetsItsOwnRemedy(t *testing.T) {
	setUp(t, strings.ReplaceAll(chats("class_"), `"}, {"role": "assistant"`, `,1.0,2.0"}, {"role": "assistant"`))
	result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
		return response{content: "class_" + digit(r)[:1], extraTokens: len(",1,2")}
	})
	must(t, err)
	if w := result.Server.Warnings; causes(w) != "template" || !strings.Contains(fmt.Sprint(w), "train on rows that have 1 there") {
		t.Errorf("got %+v", w)
	}
}

func TestOtherWeightsFailOnFreeText(t *testing.T) {
	const start = "The number that you have written in your message, and which I will now repeat for you, is "
	const expected = start + "%s and it stands there alone."
	saved := func(r gjson.Result) string { return start + digit(r) + " and it stands there alone, I think." }
	for name, c := range map[string]struct {
		reply    func(gjson.Result) string
		evidence string // empty if the check passes
	}{
		"late differences of equal quality": {func(r gjson.Result) string {
			return start + digit(r) + " and it stands there alone, I " + []string{"guess so.", "say."}[digit(r)[0]%2]
		}, ""},
		"another last word in every reply": {func(r gjson.Result) string {
			return start + digit(r) + " and it stands there alone, I believe."
		}, ""},
		"early differences of equal quality": {func(r gjson.Result) string {
			return "The" + []string{"\t, ", "y"}[digit(r)[0]%2] + start[3:] + digit(r) + " and it stands there alone" + []string{", so I do think, yes.", "."}[digit(r)[0]%2]
		}, "diverge once in 5 tokens"},
		"text after every reply":            {func(r gjson.Result) string { return saved(r) + "\nuser\nIs it?" }, "ends its replies at other places"},
		"late differences of lower quality": {func(r gjson.Result) string { return start + "unknown" }, "chrF is"},
	} {
		t.Run(name, func(t *testing.T) {
			var rows string
			for i := range 10 {
				rows += fmt.Sprintf(`{"messages": [{"role": "user", "content": "%d"}, {"role": "assistant", "content": %q}]}`+"\n",
					i, fmt.Sprintf(expected, fmt.Sprint(i)))
			}
			setUp(t, rows)
			_, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response { return response{content: saved(r)} })
			must(t, err)
			result, err := evaluate(t, inference.Server{Model: "tuned", Against: "replies.jsonl"}, func(r gjson.Result) response {
				return response{content: c.reply(r)}
			})
			must(t, err)
			result.MinAccuracy = 0
			s, passes := result.Server, c.evidence == ""
			if (result.Err() == nil) != passes || passes && causes(s.Notes) != "rounding" ||
				!passes && !strings.Contains(s.Warnings[0].Message, c.evidence) {
				t.Errorf("got %+v, and %v", s, result.Err())
			}
		})
	}
}

func TestEqualRepliesMatchInASubsetOfRows(t *testing.T) {
	setUp(t, chats("a")+chats("a_longer_label_"))
	respond := func(gjson.Result) response { return response{content: "a_long_wrong_label"} }
	_, err := evaluate(t, inference.Server{Model: "tuned"}, respond)
	must(t, errors.Join(err, os.WriteFile("rows.jsonl", []byte(chats("a")), 0o666)))
	result, err := evaluate(t, inference.Server{Model: "tuned", Against: "replies.jsonl"}, respond)
	must(t, err)
	if a := result.Server.Against; a.SameAnswers != 10 {
		t.Errorf("got %+v", a)
	}
}

func TestFailedRequestsAreNotScored(t *testing.T) {
	setUp(t, chats("class_"))
	result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
		if digit(r) == "0" {
			return response{content: "cl", finish: "content_filter"}
		} else if digit(r) < "3" {
			return response{status: http.StatusBadRequest}
		}
		return response{content: "class_" + digit(r)}
	})
	if exit.Code(t.Context(), err) != 1 || result.Examples != 7 || result.Score.Accuracy != 1 || result.Server.Unanswered != 3 {
		t.Fatalf("got %+v, %v", result, err)
	}
	saved, _ := os.ReadFile("replies.jsonl")
	if bytes.Count(saved, []byte(`"correct":`)) != 7 || bytes.Count(saved, []byte(`"error":`)) != 3 {
		t.Errorf("saved %s", saved)
	}
}

func TestUsageErrors(t *testing.T) {
	for want, c := range map[string]struct {
		rows   string
		server inference.Server
	}{
		`--server-model: ["base" "tuned"]`: {rows: chats("a")},
		"cannot be checked on a server":    {rows: `{"prompt": "Q", "answer": ""}`},
		"scored by their likelihood":       {rows: `{"prompt": "Q", "choices": ["x", "y"], "answer": "y"}`},
		"rows.jsonl:1: not a scored reply": {chats("a"), inference.Server{Against: "rows.jsonl"}},
		"has none of these prompts":        {chats("a"), inference.Server{Against: os.DevNull}},
	} {
		setUp(t, c.rows)
		if _, err := evaluate(t, c.server, nil); exit.Code(t.Context(), err) != exit.Usage || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestImagesAreSentAsDataURLs(t *testing.T) {
	setUp(t, `{"images": ["a.png"], "messages": [{"role": "user", "content": "Is <image> red?"}, {"role": "assistant", "content": "yes"}]}`)
	image := hubmodel.PNG(16, 12, 1)
	must(t, os.WriteFile("a.png", image, 0o666))
	result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
		if r.Get("messages.0.content.1.image_url.url").Str != "data:image/png;base64,"+base64.StdEncoding.EncodeToString(image) {
			t.Errorf("request %s", r)
		}
		return response{content: "yes"}
	})
	must(t, err)
	if result.Score.Correct != 1 || causes(result.Server.Warnings) != "image_size" {
		t.Errorf("got %+v", result.Server)
	}
}

func TestVideosAreSentAsFramesWithTimes(t *testing.T) {
	setUp(t, `{"videos": [{"video": ["a.png", "a.png", "a.png"], "sample_fps": 0.5}], `+
		`"messages": [{"role": "user", "content": "Is <video> red?"}, {"role": "assistant", "content": "yes"}]}`)
	must(t, os.WriteFile("a.png", hubmodel.PNG(17, 12, 1), 0o666))
	result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
		list, _ := strings.CutPrefix(r.Get("messages.0.content.1.video_url.url").Str, "data:video/jpeg;base64,")
		frames := strings.Split(list, ",")
		last, _ := jpeg.DecodeConfig(base64.NewDecoder(base64.StdEncoding, strings.NewReader(frames[len(frames)-1])))
		const times = `{"video":{"fps":0.5,"frames_indices":[0,1,2,3],"total_num_frames":4,"num_frames":4}}`
		if len(frames) != 4 || last.Width != 16 || r.Get("media_io_kwargs").Raw != times {
			t.Errorf("%d frames of width %d in the request %s", len(frames), last.Width, r)
		}
		return response{content: "yes"}
	})
	must(t, err)
	if result.Score.Correct != 1 || causes(result.Server.Warnings) != "video" {
		t.Errorf("got %+v and %+v", result.Score, result.Server)
	}
}

func TestImageFilterDiagnosis(t *testing.T) {
	const imageTokens = 4*3 + 2 // with the markers around it
	for width, want := range map[int]string{16: "model", 17: "image_filter"} {
		setUp(t, strings.ReplaceAll(chats("class_"), `{"messages": [{"role": "user", "content": "`, `{"images": ["a.png"], "messages": [{"role": "user", "content": "<image>`))
		must(t, os.WriteFile("a.png", hubmodel.PNG(width, 12, 1), 0o666))
		_, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
			return response{content: "class_" + r.Get("messages.0.content.1.text").Str, extraTokens: imageTokens}
		})
		must(t, err)
		result, err := evaluate(t, inference.Server{Model: "tuned", Against: "replies.jsonl"}, func(gjson.Result) response {
			return response{content: "class_1", extraTokens: imageTokens}
		})
		must(t, err)
		if got := causes(result.Server.Warnings); got != want {
			t.Errorf("width %d: got %+v, want %s", width, result.Server, want)
		}
	}
}

func TestToolCallsWithRebuiltSchema(t *testing.T) {
	template, err := os.ReadFile("../../../examples/tools/template.jinja")
	must(t, err)
	setUp(t, `{"tools": [{"description": "d", "name": "f", "parameters": {"properties": {}}}], "messages": [{"role": "user", "content": "Q"}, `+
		`{"role": "assistant", "tool_calls": [{"name": "f", "arguments": {"n": 1}}]}, {"role": "tool", "content": "2"}, {"role": "assistant", "content": "Two."}]}`)
	must(t, os.WriteFile("model/chat_template.jinja", template, 0o666))
	for warning, call := range map[string]response{
		"":            {field: `"tool_calls": [{"function": {"name": "f", "arguments": "{\"n\":1}"}}],`},
		"tool_parser": {content: `<tool_call>{"name": "f", "arguments": {"n": 1}}</tool_call>`},
	} {
		result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response {
			if keys := r.Get("chat_template_kwargs.tools.0.function.@keys").Raw; keys != `["description","name","parameters"]` {
				t.Errorf("the template would not get the trained schema: %s", r)
			}
			earlier := r.Get("messages.1.tool_calls.0")
			if !earlier.Exists() {
				call.extraTokens = -promptTokens
				return call
			}
			if r.Get("tools.0.function.name").Str != "f" || earlier.Get("function.arguments").Type != gjson.String ||
				earlier.Get("id").Str != r.Get("messages.2.tool_call_id").Str {
				t.Errorf("request %s", r)
			}
			return response{content: "Two.", extraTokens: -promptTokens}
		})
		must(t, err)
		if s := result.Server; result.Score.Correct != 2 || causes(s.Warnings) != warning || causes(s.Notes) != "no_usage" {
			t.Errorf("got %+v", s)
		}
	}
}

func TestArgumentOrderDiagnosis(t *testing.T) {
	template, err := os.ReadFile("../../../examples/tools/template.jinja")
	must(t, err)
	const row = `{"tools": [{"type": "function", "function": {"name": "f", "description": "d", "parameters": {"properties": {}, "required": ["b"]}}}], ` +
		`"messages": [{"role": "user", "content": "Q"}, {"role": "assistant", "tool_calls": [{"name": "f", "arguments": {"a": 1, "b": 2}}]}]}` + "\n"
	setUp(t, row+row)
	must(t, os.WriteFile("model/chat_template.jinja", template, 0o666))
	call := func(arguments string) responder {
		return func(gjson.Result) response {
			return response{extraTokens: -promptTokens, field: fmt.Sprintf(`"tool_calls": [{"function": {"name": "f", "arguments": %q}}],`, arguments)}
		}
	}
	for served, want := range map[string]string{`{"b":2}`: "argument_order", `{"a":1,"b":3}`: "model", `{"b":2,"a":1}`: ""} {
		_, err := evaluate(t, inference.Server{Model: "tuned"}, call(`{"a":1,"b":2}`))
		must(t, err)
		result, err := evaluate(t, inference.Server{Model: "tuned", Against: "replies.jsonl"}, call(served))
		must(t, err)
		if got := causes(result.Server.Warnings); got != want {
			t.Errorf("%s: got %+v, want %q", served, result.Server.Warnings, want)
		}
	}
}

func TestDroppedTokensAreFoundWithoutSavedReplies(t *testing.T) {
	setUp(t, chats("<|im_start|>"))
	result, err := evaluate(t, inference.Server{Model: "tuned"}, func(r gjson.Result) response { return response{content: digit(r)} })
	must(t, err)
	if got := causes(result.Server.Warnings); got != "special_tokens" {
		t.Errorf("got the warnings %q", got)
	}
}
