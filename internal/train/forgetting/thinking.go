package forgetting

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/decode"
	"github.com/gofsdp/gofsdp/internal/record"
)

// thinkingTokens is the length within which a think block must not end. A shorter one holds at most a label.
const thinkingTokens = 10

// startsToThink reports whether a reply opens with reasoning. known is false if time ran out before that was clear.
func startsToThink(tok *tokenizer.Tokenizer, prompt []int32, r decode.Reply) (thinks, known bool) {
	if r.Finish == decode.Stop && len(r.IDs) <= thinkingTokens {
		return false, true
	}
	thinks, known = opensWithReasoning(string(tok.Decode(nil, prompt)), string(tok.Decode(nil, r.IDs[:min(len(r.IDs), thinkingTokens)])))
	return thinks, known || len(r.IDs) >= thinkingTokens
}

// opensWithReasoning is startsToThink for the start of a reply that goes on.
func opensWithReasoning(prompt, start string) (thinks, known bool) {
	const openTag, closeTag = "<think>", "</think>"
	start = strings.TrimSpace(start)
	block, opened := strings.CutPrefix(start, openTag)
	switch {
	case strings.Contains(block, closeTag):
		return false, true
	case strings.HasPrefix(openTag, start) || strings.HasPrefix(closeTag, strings.TrimSpace(block)):
		return false, false
	}
	return opened || chat.OpensReasoning(prompt), true
}

// countThinking adds p to the counts of d, given the start of the tuned model's reply.
func (p Probe) countThinking(d *record.Drift, tok *tokenizer.Tokenizer, tuned decode.Reply) {
	before, knownBefore := startsToThink(tok, p.Prompt, p.baseReply())
	after, knownAfter := startsToThink(tok, p.Prompt, tuned)
	switch {
	case before && knownAfter:
		d.ThinkingBefore++
		if after {
			d.ThinkingAfter++
		}
	case before || p.Thinking && !knownBefore:
		d.ThinkingUntested++
	}
}
