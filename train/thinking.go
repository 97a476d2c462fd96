package train

import (
	"bytes"
	"cmp"
	"regexp"

	"github.com/gofsdp/gofsdp/checkpoint"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/internal/dataformat/chat"
)

// thinkingPacks is the number of sequences that show whether the data has reasoning.
const thinkingPacks = 64

var (
	emptyThinkBlock = regexp.MustCompile(`<think>\s*</think>`)
	// thinkOpening is what a generation prompt supplies of a reply: an empty think block, or the start of one.
	thinkOpening = regexp.MustCompile(`^<think>\n*(?:</think>\n*)?`)
)

// findThinking sets r.thinking to the mode of most trained replies or, in data without chats, of
// most think blocks. It stays unset if there are none, or if the chat template has no switch.
func (r *Run) findThinking() {
	on, off := r.Data.ThinkingReplies()
	if on+off == 0 {
		on, off = r.countThinkBlocks()
	}
	if r.mixedThinking = on > 0 && off > 0; off > on {
		r.thinking = chat.ThinkingOff
	} else if on > 0 {
		r.thinking = chat.ThinkingOn
	}
	if r.thinking == "" {
		return
	}
	// The template is read now, because its files may be gone by the time of the export.
	if template, err := chat.LoadFrom(r.Work.Data.ChatTemplate, r.Data.Tokenizer.Dir()); err == nil {
		only := r.thinking
		if r.mixedThinking {
			only = ""
		}
		if source, changed := template.SourceDefaultingTo(only); changed || r.Data.ChatTemplate() != "" {
			r.exportedTemplate = source
		}
	}
}

// exportThinking records the trained mode. If there is only one, it becomes the template's default.
func (r *Run) exportThinking(x *checkpoint.Export) {
	if on, known := r.Thinking(); known {
		x.Thinking, x.ChatTemplate = &on, cmp.Or(r.exportedTemplate, x.ChatTemplate)
	}
}

// trainedThinking is r.thinking, unless the data has both modes.
func (r *Run) trainedThinking() chat.Thinking {
	if r.mixedThinking {
		return chat.ThinkingMixed
	}
	return r.thinking
}

// countThinkBlocks samples the training data, which may be chats that are already rendered.
func (r *Run) countThinkBlocks() (filled, empty int) {
	tok, set := r.Data.Tokenizer, r.Data.Train
	if tok == nil || r.Work.Data.Random() {
		return 0, 0
	}
	if template, err := chat.LoadFrom(r.Work.Data.ChatTemplate, tok.Dir()); err != nil || !template.SwitchesThinking() {
		return 0, 0 // chats have reported any error
	}
	pack := data.NewPack(set.Length())
	pack.End = make([]int32, len(pack.IDs)) // shared prefixes need it
	var text []byte
	blocks := 0
	for i := range min(set.Packs(), thinkingPacks) {
		set.Read(0, i, pack)
		text = tok.Decode(text[:0], pack.IDs)
		blocks, empty = blocks+bytes.Count(text, []byte("<think>")), empty+len(emptyThinkBlock.FindAllIndex(text, -1))
	}
	return blocks - empty, empty
}

// openingTokens returns the number of a reply's tokens that a generation prompt supplies. Chats
// that are trained per reply have none.
func (r *Run) openingTokens(reply []int32) (n int) {
	if on, off := r.Data.ThinkingReplies(); r.thinking == "" || on+off > 0 && r.Work.Data.ChatRendering != "whole" {
		return 0
	}
	tok := r.Data.Tokenizer
	for left := len(thinkOpening.Find(tok.Decode(nil, reply))); n < len(reply) && len(tok.TokenBytes(reply[n])) <= left; n++ {
		left -= len(tok.TokenBytes(reply[n]))
	}
	return n
}

// Thinking reports whether most of the trained replies have reasoning. known is false unless the
// chat template has a switch for that, enable_thinking, and the data has chats or think blocks.
func (r *Run) Thinking() (on, known bool) { return r.thinking == chat.ThinkingOn, r.thinking != "" }
