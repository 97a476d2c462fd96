package data

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// endings collects the special tokens that end trained replies.
type endings struct {
	final []int32 // seen at the end of a reply
	inner []int32 // seen before more text of a reply, so they cannot stop generation
}

func (e *endings) merge(other endings) {
	for _, id := range other.final {
		e.final = insertSorted(e.final, id)
	}
	for _, id := range other.inner {
		e.inner = insertSorted(e.inner, id)
	}
}

func (e endings) stopTokens() []int32 {
	return slices.DeleteFunc(slices.Clone(e.final), func(id int32) bool { return slices.Contains(e.inner, id) })
}

// addEnding records how a reply ends. A reply that is a single special token is
// an answer, such as a class label, and ends nothing. Nor does the token before a chat template's own.
func (b *builder) addEnding(e *endings, reply []int32, isChat bool) {
	whole := reply
	reply = b.trimEnd(whole)
	endedByTemplate := isChat && slices.ContainsFunc(whole[len(reply):], func(id int32) bool { return id&^pack.NoLoss == b.endOfText })
	for i, id := range reply {
		switch id &^= pack.NoLoss; {
		case !b.special[id]:
		case i < len(reply)-1:
			e.inner = insertSorted(e.inner, id)
		case i > 0 && !endedByTemplate:
			e.final = insertSorted(e.final, id)
		}
	}
}

// trimEnd removes trailing whitespace and end-of-text tokens.
func (b *builder) trimEnd(ids []int32) []int32 {
	for len(ids) > 0 {
		if id := ids[len(ids)-1] &^ pack.NoLoss; id != b.endOfText && len(bytes.TrimSpace(b.encoder.TokenBytes(id))) > 0 {
			break
		}
		ids = ids[:len(ids)-1]
	}
	return ids
}

// textStopTokens returns the special tokens that end at least a tenth of a
// sample of plain-text documents, as they do in chats that are already rendered.
func (b *builder) textStopTokens(t *pack.File) (stop []int32) {
	const maxSample, tailTokens = 256, 8
	sample, counts := min(int64(t.Documents), maxSample), map[int32]int64{}
	for i := range sample {
		doc := int32(i * int64(t.Documents) / sample)
		tail := make([]int32, min(t.Length(doc), tailTokens))
		t.Copy(tail, doc, t.Length(doc)-int64(len(tail)))
		if tail = b.trimEnd(tail); len(tail) > 1 && b.special[tail[len(tail)-1]] {
			id := tail[len(tail)-1]
			if counts[id]++; 10*counts[id] >= sample {
				stop = insertSorted(stop, id)
			}
		}
	}
	t.Release()
	return stop
}

// warnOfEndlessReplies explains why a template has no stop token.
func (b *builder) warnOfEndlessReplies() {
	ending, err := b.template.ReplyEnding()
	if err != nil {
		return // only the probe fails, since the rows have been rendered
	}
	const fix = "set data.chat_template to a template that ends replies with {{ eos_token }} or another special token of this model"
	if ending == "" {
		b.corpus.gate(AllowTemplateMismatch)("warning: the chat template prints no end token after a reply, so the model will not learn to stop; %s", fix)
	} else {
		b.corpus.gate(AllowTemplateMismatch)("warning: the chat template ends a reply with %.40q, which is not a single special token of the model's tokenizer, so generation will not stop there; %s", ending, fix)
	}
}

// closesMarkup reports whether a token is the second of a pair that encloses part of an answer, such as
// <|box_end|> or </ref>. Another such part may follow it.
func (b *builder) closesMarkup(id int32) bool {
	closing := string(b.encoder.TokenBytes(id))
	if closing == "<|im_end|>" || closing == "</s>" { // these enclose a whole turn
		return false
	}
	opening := strings.NewReplacer("</", "<", "<|/", "<|", "_end", "_start").Replace(closing)
	return opening != closing && len(b.encoder.Encode(nil, opening)) == 1
}

// stopTokens returns the sorted ids that end the trained replies.
func (b *builder) stopTokens(t *pack.File) []int32 {
	if !t.Examples {
		return slices.DeleteFunc(b.textStopTokens(t), b.closesMarkup)
	}
	stop := slices.DeleteFunc(slices.Clone(b.notes.StopTokens), b.closesMarkup)
	if b.template != nil {
		ids := b.template.StopTokens(b.encoder)
		if len(ids) == 0 {
			b.warnOfEndlessReplies()
		}
		for _, id := range ids {
			stop = insertSorted(stop, id)
		}
	}
	return stop
}

// addStopTokens adds Settings.StopTokens to those that the rows have shown.
func (d *Data) addStopTokens(tokens []string) error {
	for _, token := range tokens {
		var ids []int32
		if d.Tokenizer != nil {
			ids = d.Tokenizer.Encode(nil, token)
		}
		if len(ids) != 1 {
			return fmt.Errorf("data.stop_tokens: %.40q is not one token of the tokenizer; correct it, or add it with train.new_tokens", token)
		}
		d.findings = d.found()
		d.findings.StopTokens = insertSorted(d.StopTokens(), ids[0])
	}
	return nil
}

// cutAfterEnd returns text without the whitespace that follows a final end
// token, and whether there is such a token.
func cutAfterEnd(text, endToken string) (string, bool) {
	if trimmed := strings.TrimRightFunc(text, unicode.IsSpace); endToken != "" && strings.HasSuffix(trimmed, endToken) {
		return trimmed, true
	}
	return text, false
}

func insertSorted(set []int32, v int32) []int32 {
	if i, found := slices.BinarySearch(set, v); !found {
		return slices.Insert(set, i, v)
	}
	return set
}
