package task

import (
	"bytes"

	"github.com/gofsdp/gofsdp/internal/decode"
)

// commonLimit cuts off the replies that do not stop. It is the same for all rows, so that a reply's
// log-probability does not depend on its expected answer.
type commonLimit struct {
	answerTokens int // after the think block; 0 for no limit
	// After a plain prompt, a base model goes on with other text instead of a stop token.
	// These are as in replyFormat, and do not apply to chats.
	firstLine, firstValue bool
}

// commonLimit returns the most generous of the rows' limits, without the extra room that LimitReplies gives long answers.
func (t *Task) commonLimit(f replyFormat) commonLimit {
	limit := commonLimit{firstLine: true, firstValue: true}
	unlimited := false
	for _, x := range t.examples {
		x.answerLen = 0
		own := t.generationFormat(f, x)
		limit.answerTokens = max(limit.answerTokens, own.maxAnswerTokens)
		unlimited = unlimited || own.maxAnswerTokens == 0
		if !x.Chat {
			limit.firstLine = limit.firstLine && own.firstLine
			limit.firstValue = limit.firstValue && own.firstValue
		}
	}
	if unlimited {
		limit.answerTokens = 0
	}
	return limit
}

// replyPrefix collects a reply's tokens until its format finds the answer complete.
type replyPrefix struct {
	reply
	format replyFormat
}

func (p *replyPrefix) complete() bool { return p.finish == decode.Complete }

func (p *replyPrefix) add(token []byte) {
	if p.complete() {
		return
	}
	p.tokens++
	if p.format.extend(&p.reply, token) {
		p.finish = decode.Complete
	}
}

// replyTracker decides where the generation of one reply ends.
type replyTracker struct {
	scored       replyPrefix // what is compared with the row's answer
	length, line replyPrefix // the two parts of the common limit
	cutOff       bool        // the reply has reached that limit
}

func (t *Task) newTracker(f replyFormat, limit commonLimit, x example) replyTracker {
	start := reply{text: openThinkTag(x.Prompt)}
	return replyTracker{
		scored: replyPrefix{start, t.generationFormat(f, x)},
		length: replyPrefix{start, replyFormat{maxAnswerTokens: limit.answerTokens}},
		line:   replyPrefix{start, replyFormat{firstLine: limit.firstLine && !x.Chat, firstValue: limit.firstValue && !x.Chat}},
	}
}

// add takes a token that is not a stop token, and reports whether generation ends with it.
func (r *replyTracker) add(token []byte) (done bool) {
	startsNextLine := r.line.complete() && len(bytes.TrimSpace(token)) > 0 // a stop token may follow a line break
	r.scored.add(token)
	r.length.add(token)
	r.line.add(token)
	r.cutOff = r.cutOff || startsNextLine || r.length.complete()
	return r.cutOff && r.scored.complete()
}
