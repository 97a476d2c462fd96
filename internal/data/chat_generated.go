package data

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
)

// encodeGeneratedChat tokenizes a rendered prompt and its reply, which ends with the template's stop token.
func (b *builder) encodeGeneratedChat(x *batch, d *document) []int32 {
	ids := b.maskPrompt(d, b.encoder.Encode(x.scratch[:0], d.Prompt))
	prompt := len(ids)
	ids = append(b.encoder.Encode(ids, d.Text), b.replyEnd())
	x.replies = append(x.replies, chat.Span{Start: prompt, End: len(ids)})
	return ids
}

// generatedAnswer returns a generated reply without its reasoning.
func generatedAnswer(reply string) (answer string, hasReasoning bool) {
	reasoning, answer, found := strings.Cut(reply, "</think>")
	if !found {
		return reply, false
	}
	return strings.TrimSpace(answer), strings.TrimSpace(strings.Replace(reasoning, "<think>", "", 1)) != ""
}

// unfinishedCounts counts the rows of generate --input that have no whole, well-formed reply.
type unfinishedCounts struct{ cutOff, failed, malformed int }

// add counts a row that gave errUnfinished.
func (u *unfinishedCounts) add(finishReason string) {
	switch finishReason {
	case "error":
		u.failed++
	case "stop":
		u.malformed++
	default:
		u.cutOff++
	}
}

func (u *unfinishedCounts) merge(other unfinishedCounts) {
	u.cutOff += other.cutOff
	u.failed += other.failed
	u.malformed += other.malformed
}

func (u unfinishedCounts) report(finished int, r *reporter) {
	n := u.cutOff + u.failed + u.malformed
	if n == 0 {
		return
	}
	reasons := fmt.Sprintf("%d cut off, %d failed", u.cutOff, u.failed)
	if u.malformed > 0 {
		reasons += fmt.Sprintf(", %d malformed", u.malformed)
	}
	if u.cutOff > 0 {
		reasons += "; to keep more, generate again with a larger --tokens"
	}
	rows := text.Count(finished+n, "generated row")
	r.log("warning: left out %d of %s: %s", n, rows, reasons)
}
