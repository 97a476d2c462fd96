package servercheck

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/eval/specialtokens"
)

// This file diagnoses replies that a server constrains or parses, although it has the right prompt and weights.

const thinkEnd = "</think>"

// checkReasoningParser reports reasoning that the scorer skips, but that an application would take for the answer.
func (d diagnosis) checkReasoningParser() {
	rows := filter(d.rows, func(r row) bool { return r.Conversation != nil && strings.Contains(r.reply.Content, thinkEnd) })
	if rows == nil {
		return
	}
	report := d.note // the parsers of vLLM and llama-server need the tag as a token, so a right deployment has this too
	remedies := []string{"give Ollama PARSER qwen3-thinking", "remove the text up to that tag in your application"}
	if d.tokens(thinkEnd) == 1 {
		report = d.warn
		remedies = append([]string{"give vLLM --reasoning-parser qwen3", "give llama-server --reasoning-format deepseek"}, remedies...)
	}
	report(causeReasoningParser, "the content has the reasoning and %s before the answer, in %s%s", thinkEnd, d.describe(rows), text.Remedies(remedies...))
}

// explainReorderedArguments reports the rows whose saved call the server cannot return, and returns the others. All
// differ at temperature 0, and are among that many repeated rows.
func (d diagnosis) explainReorderedArguments(rows []row, repeated int) (others []row) {
	if reordered := filter(rows, func(r row) bool { return r.earlyArgument() != "" }); reordered != nil {
		r := reordered[0]
		d.warn(causeArgumentOrder, "the model writes an argument too early, which llama-server's grammar forbids, "+
			"in %d of %s, such as %s, with %.60q%s",
			len(reordered), text.Count(repeated, "repeated row"), r.Where, r.earlyArgument(),
			text.Remedies("train on calls that have their required arguments first, in the schema's order", "use vLLM"))
	}
	return filter(rows, func(r row) bool { return r.earlyArgument() == "" })
}

// earlyArgument returns a chat.MisplacedArgument of the saved reply, unless the server's has one too, or "".
func (r row) earlyArgument() string {
	if r.misplacedArgument(r.verdict.Reply) != "" {
		return ""
	}
	return r.misplacedArgument(r.saved.Reply)
}

func (r row) misplacedArgument(reply string) string {
	history, isChat := chat.HistoryOf(r.Conversation)
	if !isChat {
		return ""
	}
	list := history.RequestTools()
	tools, _ := score.ParseTools(string(list))                       // without tools, a reply has no calls
	turn, _ := tools.ParseTurn(reply, chat.OpensReasoning(r.Prompt)) // nor has a malformed one
	for _, call := range turn.Calls {
		if argument := chat.MisplacedArgument(string(list), call.Name, call.Arguments); argument != "" {
			return argument
		}
	}
	return ""
}

func (c Check) expectsHiddenTokens(r row) bool {
	tokens, _ := specialtokens.Split(c.Tokenizer, r.Answer+r.reference())
	return tokens != nil
}

// explainDroppedTokens is explainReorderedArguments for hidden tokens. The evidence is a reply that lacks only those.
// Other replies without their hidden tokens then have the same cause.
func (d diagnosis) explainDroppedTokens(rows []row, repeated int) (others []row) {
	var stripped int
	var example, token string
	for _, r := range rows {
		wanted, rest := specialtokens.Split(d.Tokenizer, r.reference())
		if got, _ := specialtokens.Split(d.Tokenizer, r.verdict.Reply); wanted == nil || got != nil {
			others = append(others, r)
			continue
		}
		stripped++
		if token == "" && withoutSpace(withoutReasoning(rest)) == withoutSpace(withoutReasoning(r.verdict.Reply)) {
			example, token = r.Where, wanted[0]
		}
	}
	if token == "" {
		return rows
	}
	d.warn(causeSpecialTokens, "the server drops tokens that it takes for special from the answer, in %d of %s, such as %s, with %.60q%s",
		stripped, text.Count(repeated, "repeated row"), example, token, text.Remedies(
			"give llama-server --special and --reverse-prompt, as in the run's serving.md",
			"use vLLM instead of Ollama, or for a model with tools",
			"train on tokens that are spelled like <NAME>",
		))
	return others
}

// checkStopTokens reports replies that end with the text of a stop token, as those of llama-server --special do.
func (d diagnosis) checkStopTokens() {
	var token string
	rows := filter(d.rows, func(r row) bool {
		ids := d.Tokenizer.Encode(nil, r.reply.Content)
		if len(ids) == 0 || !d.Tokenizer.IsStop(ids[len(ids)-1]) {
			return false
		}
		token = string(d.Tokenizer.TokenBytes(ids[len(ids)-1]))
		return true
	})
	if rows != nil {
		d.warn(causeSpecialTokens, "the content ends with the stop token in %s; give llama-server %s",
			d.explain(rows), text.ShellJoin("--reverse-prompt", token))
	}
}

func withoutReasoning(reply string) string {
	if _, answer, found := strings.Cut(reply, thinkEnd); found {
		return answer
	}
	return reply
}

func withoutSpace(s string) string { return strings.Join(strings.Fields(s), "") }
