package chat

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
)

var (
	contentOnly = must(newTemplate(hubmodel.ContentOnlyTemplate, nil))
	// shortMarkup abbreviates the fixed text of contentOnly.
	shortMarkup = strings.NewReplacer("<|im_start|>system\n", "", "July 2024, ", "", "<|im_start|>user\n", "U:",
		"<|im_start|>assistant\n", "A:", "<|im_end|>\n", ";", "<|im_end|>", ";", "<think>\n\n</think>\n", "()")
)

func TestContentOnlyTemplateReplies(t *testing.T) {
	const (
		reasoned = `{"role": "assistant", "content": "A", "reasoning_content": "Hm"}`
		thought  = "<think>\nHm\n</think>\n"
		call     = "<tool_call>\n" + skyCall + "\n</tool_call>"
	)
	reply := func(content string) string { return `{"role": "assistant", "content": ` + quote(content) + `}` }
	for name, c := range map[string]struct {
		row     string
		want    string   // each reply as prompt|target, separated by " & "
		mode    Thinking // of the last reply
		omitted []string
	}{
		"no reasoning":   {chatRow(plainReply), "[answer]U:Q;A:()|A;", ThinkingOff, nil},
		"empty block":    {chatRow(reply("<think>\n\n</think>\n\nA")), "[answer]U:Q;A:()|A;", ThinkingOff, nil},
		"field":          {chatRow(reasoned), "[ponder]U:Q;A:|" + thought + "A;", ThinkingOn, nil},
		"block":          {chatRow(reply("<think>Hm</think> A")), "[ponder]U:Q;A:|<think>Hm</think> A;", ThinkingOn, nil},
		"unopened block": {chatRow(reply("Hm\n</think>\nA")), "[ponder]U:Q;A:|" + thought + "A;", ThinkingOn, nil},
		"both modes": {
			chatRow(reasoned + `, {"role": "user", "content": "Q"}, ` + plainReply),
			"[answer]U:Q;A:()A;U:Q;A:()|A; & [ponder]U:Q;A:|" + thought + "A;", ThinkingOff, nil,
		},
		"calls": {
			chatRow(`{"role": "assistant", "content": "A", "thinking": "Hm", "tool_calls": [` + skyCall + `, ` + skyCall + `]}`),
			"[ponder]U:Q;A:|" + thought + "A\n" + call + "\n" + call + ";", ThinkingOn, nil,
		},
		"result": {
			chatRow(`{"role": "assistant", "tool_calls": [` + skyCall + `]}, {"role": "tool", "content": "R"}, ` + plainReply),
			"[answer]U:Q;A:()|" + call + "; & [answer]U:Q;A:()" + call + ";U:R;A:()|A;", ThinkingOff, nil,
		},
		"think flag": {
			chatRow(plainReply, `"system": "S /think"`, `"chat_template_kwargs": {"enable_thinking": false}`),
			"S[ponder]U:Q;A:|A;", ThinkingOn, nil,
		},
		"no_think flag": {
			chatRow(reasoned, `"system": "S /think /no_think"`),
			"S[answer]U:Q;A:()|A;", ThinkingOff,
			[]string{`"reasoning_content" of assistant messages`},
		},
		"override": {
			chatRow(plainReply, `"system": "S /system_override"`, `"tools": [`+skyTool+`]`),
			"SU:Q;A:()|A;", ThinkingOff,
			[]string{`"tools"`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			chat := must(readRow(contentOnly, c.row))
			contentOnly.MatchThinking(&chat)
			r := must(contentOnly.Trace(chat))
			spans := spanTexts(r.Text, must(r.Spans()))
			question := must(contentOnly.Question(chat, Style{Scored: true}))
			last := len(chat.Messages) - 1
			var replies []string
			must(0, r.Replies(func(x Reply) {
				prompt, target := x.Text[:x.Start], x.Text[x.Start:]
				replies = append(replies, shortMarkup.Replace(prompt+"|"+target))
				if !slices.Contains(spans, target) {
					t.Errorf("the whole chat's spans %q lack %q", spans, target)
				}
				if x.Message == last && question.Prompt+question.Preamble != prompt {
					t.Errorf("evaluation has the prompt %q, training %q", question.Prompt+question.Preamble, prompt)
				}
			}))
			if got := strings.Join(replies, " & "); got != c.want {
				t.Errorf("got  %q\nwant %q", got, c.want)
			}
			if mode := contentOnly.ReplyThinking(chat, last); mode != c.mode || !slices.Equal(r.Omitted(), c.omitted) {
				t.Errorf("the mode is %q, and the omissions are %q", mode, r.Omitted())
			}
		})
	}
}

func TestSystemFlagsApplyToEpisodes(t *testing.T) {
	must(0, contentOnly.CheckTools())
	for system, want := range map[string]string{"S": "\nU:R;A:", "/no_think": "\nU:R;A:()", "/system_override": "\nU:R;A:"} {
		chat := must(readRow(contentOnly, chatRow(plainReply, `"system": `+quote(system))))
		history := must(contentOnly.Question(chat, Style{Think: true})).History.WithTools("["+skyTool+"]", "")
		if got := shortMarkup.Replace(must(history.ResultsText([]Message{ResultMessage("sky", "R")}, "<|im_end|>"))); got != want {
			t.Errorf("%s: got %q, want %q", system, got, want)
		}
		if _, err := history.Prompt(); (err != nil) != (system == "/system_override") {
			t.Errorf("%s: the prompt's error is %v", system, err)
		}
	}
}

func TestOfferedToolsIncludeXMLTools(t *testing.T) {
	for list, want := range map[string]string{`["sky"]`: `["sky"]`, `[]`: ""} {
		chat := must(readRow(contentOnly, chatRow(plainReply, `"chat_template_kwargs": {"xml_tools": `+list+`}`)))
		if got := chat.OfferedTools(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
