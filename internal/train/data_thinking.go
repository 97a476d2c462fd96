package train

import (
	"bytes"
	"cmp"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
	"github.com/gofsdp/gofsdp/internal/checkpoint/hf"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// thinkingPacks is the number of sequences that show whether the data has reasoning.
const thinkingPacks = 64

var (
	emptyThinkBlock = lazyregexp.New(`<think>\s*</think>`)
	// thinkOpening is what a generation prompt supplies of a reply: an empty think block, or the start of one.
	thinkOpening = lazyregexp.New(`^<think>\n*(?:</think>\n*)?`)
)

// thinkingMode is the reasoning mode of a run's training data.
type thinkingMode struct {
	most     chat.Thinking // of most trained replies or, in data without chats, of most think blocks
	mixed    bool          // the rest has the other mode
	template string        // for the export, with the trained mode as its default; empty if that changes nothing
	inReply  bool          // a stored reply includes what a generation prompt supplies
}

// findThinking returns the zero value if d has no think blocks, or if the chat template has no switch.
// d was opened with the settings rows.
func findThinking(rows data.Settings, d *data.Data) (m thinkingMode) {
	on, off := d.ThinkingReplies()
	perReply := on+off > 0 && rows.ChatRendering != "whole"
	if on+off == 0 {
		on, off = countThinkBlocks(rows, d)
	}
	m.mixed = on > 0 && off > 0
	if off > on {
		m.most = chat.ThinkingOff
	} else if on > 0 {
		m.most = chat.ThinkingOn
	}
	if m.most == "" {
		return m
	}
	m.inReply = !perReply
	// The template is read now, because its files may be gone by the time of the export.
	if template, err := chat.LoadFrom(rows.ChatTemplate, d.Tokenizer.Dir()); err == nil {
		only := m.most
		if m.mixed {
			only = ""
		}
		if source, changed := template.SourceDefaultingTo(only); changed || d.ChatTemplate() != "" {
			m.template = source
		}
	}
	return m
}

// export records the trained mode. If there is only one, it becomes the template's default.
func (m thinkingMode) export(x *hf.Export) {
	if m.most == "" {
		return
	}
	x.Thinking, x.ChatTemplate = new(m.most == chat.ThinkingOn), cmp.Or(m.template, x.ChatTemplate)
	x.TokenizerConfig[chat.MixedThinkingKey] = nil // that of an earlier stage
	if m.mixed {
		x.TokenizerConfig[chat.MixedThinkingKey] = true
	}
}

// trained is m.most, unless the data has both modes.
func (m thinkingMode) trained() chat.Thinking {
	if m.mixed {
		return chat.ThinkingMixed
	}
	return m.most
}

// countThinkBlocks samples the training data, which may be chats that are already rendered.
func countThinkBlocks(rows data.Settings, d *data.Data) (filled, empty int) {
	tok, set := d.Tokenizer, d.Train
	if tok == nil || rows.Random() {
		return 0, 0
	}
	if template, err := chat.LoadFrom(rows.ChatTemplate, tok.Dir()); err != nil || !template.SwitchesThinking() {
		return 0, 0 // chats have reported any error
	}
	pack := set.NewPack()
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
func (m thinkingMode) openingTokens(tok *tokenizer.Tokenizer, reply []int32) (n int) {
	if !m.inReply {
		return 0
	}
	for left := len(thinkOpening.Find(tok.Decode(nil, reply))); n < len(reply) && len(tok.TokenBytes(reply[n])) <= left; n++ {
		left -= len(tok.TokenBytes(reply[n]))
	}
	return n
}
