package servercheck

import (
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
	"github.com/gofsdp/gofsdp/internal/training/score"
)

// This file diagnoses replies that a server constrains or parses, although it has the right prompt and weights.

const thinkEnd = "</think>"

// checkReasoningParser reports reasoning that the scorer skips, but that an application would take for the answer.
func (d diagnosis) checkReasoningParser() {
	rows := filter(d.rows, func(r row) bool { return r.Conversation != nil && strings.Contains(r.reply.Content, thinkEnd) })
	if rows == nil {
		return
	}
	remedies := []string{"give Ollama PARSER qwen3-thinking", "remove the text up to that tag in your application"}
	if d.tokens(thinkEnd) == 1 {
		remedies = append([]string{"give vLLM --reasoning-parser qwen3", "give llama-server --reasoning-format deepseek"}, remedies...)
	}
	d.warn(causeReasoningParser, "the content has the reasoning and %s before the answer, in %s%s", thinkEnd, d.describe(rows), text.Remedies(remedies...))
}

// explainAlteredReplies reports the rows whose saved reply the server cannot return, and returns the others. All
// differ at temperature 0, and are among that many repeated rows.
func (d diagnosis) explainAlteredReplies(rows []row, repeated int) (others []row) {
	var reordered, stripped []row
	for _, r := range rows {
		switch {
		case r.earlyOptionalArgument() != "":
			reordered = append(reordered, r)
		case d.droppedToken(r) != "":
			stripped = append(stripped, r)
		default:
			others = append(others, r)
		}
	}
	if reordered != nil {
		r := reordered[0]
		d.warn(causeArgumentOrder, "the model writes an optional argument before a required one, which llama-server's grammar forbids, in %d of %s, such as %s, with %.60q%s",
			len(reordered), text.Count(repeated, "repeated row"), r.Where, r.earlyOptionalArgument(),
			text.Remedies("train on calls that have their required arguments first", "use vLLM"))
	}
	if stripped != nil {
		r := stripped[0]
		d.warn(causeSpecialTokens, "the server drops special tokens from the answer, in %d of %s, such as %s, with %.60q%s",
			len(stripped), text.Count(repeated, "repeated row"), r.Where, d.droppedToken(r),
			text.Remedies(`send vLLM "skip_special_tokens": false`, "train on answers without special tokens"))
	}
	return others
}

// earlyOptionalArgument returns an optional argument that precedes a required one in the saved reply, but not in the
// server's, or "".
func (r row) earlyOptionalArgument() string {
	if r.optionalBeforeRequired(r.verdict.Reply) != "" {
		return ""
	}
	return r.optionalBeforeRequired(r.saved.Reply)
}

func (r row) optionalBeforeRequired(reply string) string {
	history, isChat := chat.HistoryOf(r.Conversation)
	if !isChat {
		return ""
	}
	list, _ := history.RequestTools()
	required := map[string][]string{}
	for _, tool := range gjson.GetBytes(list, "#.function").Array() {
		name := tool.Get("name").Str
		for _, argument := range tool.Get("parameters.required").Array() {
			required[name] = append(required[name], argument.Str)
		}
	}
	tools, _ := score.ParseTools(string(list))                       // without tools, a reply has no calls
	turn, _ := tools.ParseTurn(reply, chat.OpensReasoning(r.Prompt)) // nor has a malformed one
	for _, call := range turn.Calls {
		optional := ""
		for argument := range gjson.Parse(call.Arguments).ForEach {
			if !slices.Contains(required[call.Name], argument.Str) {
				optional = argument.Str
			} else if optional != "" {
				return optional
			}
		}
	}
	return ""
}

// droppedToken returns the first special token of the saved reply if the server's reply lacks only those, or else "".
func (d diagnosis) droppedToken(r row) string {
	isSpecial := func(id int32) bool {
		return d.Tokenizer.Special(id) && !score.IsTurnTag(string(d.Tokenizer.TokenBytes(id)))
	}
	ids := d.Tokenizer.Encode(nil, r.saved.Reply)
	i := slices.IndexFunc(ids, isSpecial)
	if i < 0 {
		return ""
	}
	token := string(d.Tokenizer.TokenBytes(ids[i]))
	rest := string(d.Tokenizer.Decode(nil, slices.DeleteFunc(ids, isSpecial)))
	if withoutSpace(rest) != withoutSpace(r.verdict.Reply) {
		return ""
	}
	return token
}

func withoutSpace(s string) string { return strings.Join(strings.Fields(s), "") }
