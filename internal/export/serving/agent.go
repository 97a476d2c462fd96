package serving

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// This file makes a server answer an agent as the endpoint of training did.

// agentAnswers is the kind of the replies in episodes without tools.
const agentAnswers = "an agent's actions"

// DescribeEpisodes sets the fields Answers and ToolFormat of a run with episodes from what those sent. It may be repeated
// as s.Agent grows. t may be nil.
func DescribeEpisodes(s *record.Serving, t *chat.Template) {
	isUnknown := s.Request == "" && !s.Agent.Function // as in an older record
	s.Answers, s.ToolFormat = agentAnswers, ""
	if s.Agent.Tools || gjson.Get(s.Request, "tools").Exists() || isUnknown {
		s.Answers, s.ToolFormat = string(score.Calls), ToolFormat(t)
	}
	if s.Agent.Function { // the rows' own may never have been sent
		s.System = gjson.Get(s.Request, `messages.#(role=="system").content`).Str
	}
}

// UpdateAgent records what the episode function has sent by now, in a run over d.
func UpdateAgent(s *record.Serving, agent record.Agent, d *data.Data) {
	s.Agent = agent
	DescribeEpisodes(s, templateOf(d))
}

// mayReason reports whether any reply is expected to have a think block, or has had one.
func mayReason(d record.Data) bool {
	a := d.Serving.Agent
	return d.EnableThinking == "mixed" || alwaysReasons(d) || a.ReasoningInContent || a.ReasoningSeparated
}

// keepsReasoning reports whether the agent got the reasoning in the content, so that a server must not separate it.
func keepsReasoning(d record.Data) bool {
	a := d.Serving.Agent
	neverSeparated := !a.ReasoningSeparated && (d.Serving.ToolFormat == "" || a.ReasoningInContent)
	return a.Function && !a.SeparateReasoning && neverSeparated && mayReason(d)
}

// separatesReasoning reports whether a server needs its reasoning parser.
func separatesReasoning(d record.Data) bool {
	turnsOnThinking := d.EnableThinking == "false" && d.Serving.Agent.ReasoningSeparated // by its requests
	return !keepsReasoning(d) && (d.EnableThinking == "mixed" || turnsOnThinking || alwaysReasons(d) && !hasTextTags(d))
}

// agentObstacle returns why only vLLM can serve the agent, or "".
func agentObstacle(a record.Agent) string {
	if a.VLLMFields == "" {
		return ""
	}
	return "the agent sends " + codeList(a.VLLMFields) + ", which only vLLM applies; use vLLM"
}

// VLLMVariables returns the environment variables that vLLM needs, each followed by a space.
func VLLMVariables(d record.Data) string {
	const defaultStopStrings = 4
	if n := d.Serving.Agent.StopStrings; n > defaultStopStrings {
		return fmt.Sprintf("VLLM_MAX_STOP_STRINGS=%d ", n)
	}
	return ""
}

// codeList formats the identifiers among some words, which may come from an edited record.
func codeList(words string) string {
	names := slices.DeleteFunc(strings.Fields(words), func(word string) bool { return !fieldName.MatchString(word) })
	return "`" + strings.Join(names, "`, `") + "`"
}

// writeAgentNotes says how the agent's replies were parsed, where that is not what a server does by default.
func (m Model) writeAgentNotes(p *page) {
	switch a := m.Data.Serving.Agent; {
	case !a.Function:
	case keepsReasoning(m.Data):
		p.paragraph("The agent was trained with the reasoning in `content`, so the commands turn off the servers' reasoning parsers.")
	case a.ReasoningInContent:
		p.paragraph("The agent got the reasoning in `content` if it sent no tools or a call was malformed, and otherwise beside it. " +
			"A server always separates it. To match that, train with `train.grpo.separate_reasoning: true`.")
	case a.ReasoningSeparated && !separatesReasoning(m.Data) && !hasTextTags(m.Data):
		p.paragraph("The agent got no reasoning in `content`, but the chat template has no thinking mode. "+
			"If a server leaves the reasoning there, remove the text up to `%s`.", thinkEnd)
	}
}
