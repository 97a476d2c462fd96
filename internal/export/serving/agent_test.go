package serving

import (
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

func TestGuideServesTheAPIThatTheAgentWasTrainedOn(t *testing.T) {
	const request = `{"messages": [{"role": "user", "content": "Go"}], "stop": ["</move>"], "include_stop_str_in_output": false}`
	const parser, noParser = "--reasoning-parser qwen3", "--reasoning-format none"
	for _, c := range []struct {
		agent        record.Agent
		want, absent []string
	}{
		{
			record.Agent{},
			[]string{noParser + " --skip-chat-parsing", "PARSER passthrough", "--temp 0", `stop=["</move>"],`, `extra_body={"include_stop_str_in_output": False}`},
			[]string{parser, "tool", "cannot work"},
		},
		{record.Agent{SeparateReasoning: true}, []string{parser, "PARSER qwen3-thinking"}, []string{noParser, "tool"}},
		{
			record.Agent{Tools: true, DroppedToolFields: "strict <b>"},
			[]string{parser, "--enable-auto-tool-choice", "Remove `strict` from"},
			[]string{noParser, "<b>"},
		},
		{record.Agent{Tools: true, ReasoningInContent: true}, []string{noParser}, []string{parser, "--skip-chat-parsing"}},
		{record.Agent{Tools: true, ReasoningInContent: true, ReasoningSeparated: true}, []string{parser, "separate_reasoning: true"}, nil},
		{record.Agent{VLLMFields: "skip_special_tokens"}, []string{"`skip_special_tokens`, which only vLLM"}, []string{"llama-server -m", "FROM"}},
		{record.Agent{StopStrings: 4}, []string{"\nvllm serve"}, []string{"VLLM_MAX"}},
		{record.Agent{StopStrings: 5}, []string{"\nVLLM_MAX_STOP_STRINGS=5 vllm serve"}, nil},
		{record.Agent{NewTurnAfterReply: true}, []string{"--no-prefill-assistant"}, []string{"FROM"}},
	} {
		c.agent.Function = true
		m := Model{Template: compile(t, chatML), Episodes: true, CompletionLength: 9}
		m.Data = record.Data{EnableThinking: "true", Serving: record.Serving{Request: request, Agent: c.agent}}
		DescribeEpisodes(&m.Data.Serving, m.Template)
		if c.agent.Tools {
			m.Data.Serving.ToolFormat = jsonCalls // this template prints no calls
		}
		files := m.guide() + m.modelfile()
		for _, want := range c.want {
			if !strings.Contains(files, want) {
				t.Errorf("%+v: no %q in:\n%s", c.agent, want, files)
			}
		}
		for _, absent := range c.absent {
			if strings.Contains(files, absent) {
				t.Errorf("%+v: %q is in:\n%s", c.agent, absent, files)
			}
		}
	}
}
