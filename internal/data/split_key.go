package data

import (
	"context"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

const commonImageCorrection = "rows about an image that nearly all rows have are split by their text"

// splitKeys gives each document of a scan the key from which it draws: a hash of its contents or its prompt, without the wording.
type splitKeys struct {
	fixed      wording
	common     openings // nil unless prompts are the keys
	keepsItems bool     // the items of a row get the key of its first
	laterItems int      // documents that got such a key

	previous    rows.Row
	previousKey uint64
	buf         []byte
}

// byPrompt reports whether Settings.HoldoutBy changes the split. Preference pairs are always
// split by prompt; see hashRow.
func (s *split) byPrompt() bool {
	return s.corpus.settings.HoldoutBy == HoldoutByPrompt && !s.corpus.settings.hasPairs() && s.isDrawn()
}

// findKeys reads the first rows, to learn what most of them share.
func (s *split) findKeys(ctx context.Context) splitKeys {
	k := splitKeys{keepsItems: !s.splitsItems}
	if s.threshold > 0 {
		k.fixed = s.findWording(ctx)
	}
	if s.byPrompt() || s.corpus.settings.hasPairs() && s.corpus.images != nil && s.isDrawn() {
		k.common = s.findOpenings(ctx, k.fixed)
	}
	return k
}

// next takes the documents in order.
func (k *splitKeys) next(d *document) uint64 {
	bare := k.fixed.remove(d)
	if bare != d {
		k.buf = bare.hashRow(k.buf)
	}
	key := bare.splitKey
	if k.common != nil && (d.Rejected == nil || k.common.hasImages(bare.lastTurn())) {
		if prompt, ok := k.common.promptKey(bare); ok {
			key = prompt
		}
	}
	if k.keepsItems && d.Row.IsItem() && rows.AreSiblings(d.Row.Where(), k.previous.Where()) {
		key = k.previousKey
		k.laterItems++
	}
	k.previous, k.previousKey = d.Row, key
	return key
}

// openings are the prompts with which most chats start before they continue, such as a greeting or
// few-shot examples. They do not identify a chat, and neither do the images that nearly all rows have.
type openings map[content]bool

func (o openings) hasImages(t turn) bool { return t.images != 0 && o[content{t.images, anySystem}] }

// openingSample is the number of rows in which openings are looked for.
const openingSample = 1000

// findOpenings ignores errors, which the next full pass reports.
func (s *split) findOpenings(ctx context.Context, fixed wording) openings {
	counts := map[content]int{}
	images := map[uint64]int{}
	rows := 0
	_ = s.corpus.each(ctx, func(d *document) error {
		turns := slices.Collect(fixed.remove(d).turns)
		for _, t := range turns[:max(len(turns)-1, 0)] {
			counts[t.question()]++
		}
		if len(turns) > 0 {
			images[turns[0].images]++
		}
		if rows++; rows == openingSample {
			return errStop
		}
		return nil
	})
	found := openings{}
	for prompt, n := range counts {
		if 2*n > rows {
			found[prompt] = true
		}
	}
	if key := imageref.Common(images, rows); key != 0 {
		found[content{key, anySystem}] = true
		s.corpus.Correct(commonImageCorrection)
	}
	return found
}

// promptKey returns the hash that assigns a row to a split: that of the prompt of its first trained reply.
// It skips openings such as a common greeting, which would give most rows the same key. Later prompts need
// no key, because each contains the first.
// ok is false for a row without a prompt.
func (o openings) promptKey(d *document) (key uint64, ok bool) {
	var t turn
	for t = range d.turns {
		if t.prompt != 0 && !o[t.question()] {
			break
		}
	}
	if o.hasImages(t) {
		t.images = 0
	}
	return t.splitKey(), t.prompt != 0 || t.system != 0
}

// noteUnusedHoldoutBy says why Settings.HoldoutBy has no effect on the last scan, unless nothing is held out.
func (s *split) noteUnusedHoldoutBy() {
	switch c := s.corpus; {
	case c.settings.HoldoutBy != HoldoutByPrompt:
	case len(c.settings.Validation) > 0:
		c.log("data: data.holdout_by has no effect with data.validation")
	case !c.scanned.Examples:
		c.log("data: data.holdout_by has no effect on plain text, which has no prompts")
	}
}

// CountPrompts reads the training files of d again. It returns the number of rows that have a prompt, and
// the number of groups that HoldoutByPrompt makes of them.
func (d *Data) CountPrompts(ctx context.Context) (rows, distinct int, err error) {
	if d.settings == nil || d.File.OnlyText() {
		return 0, 0, nil
	}
	c, err := newCorpus(ctx, *d.settings, d.Tokenizer, nil)
	if err == nil {
		c.images = d.Images
		err = c.drawSamples(ctx)
	}
	if err != nil {
		return 0, 0, err
	}
	var keys []uint64
	fixed := c.split.findWording(ctx)
	common := c.split.findOpenings(ctx, fixed)
	err = c.each(ctx, func(doc *document) error {
		if key, ok := common.promptKey(fixed.remove(doc)); ok && !doc.file.validation {
			keys = append(keys, key)
		}
		return nil
	})
	slices.Sort(keys)
	return len(keys), len(slices.Compact(keys)), err
}

// wording is the fixed text of a corpus's prompts, which does not decide the split. It is removed from the
// finished documents of all sources, so equal documents get equal keys however they came by that text.
type wording struct {
	systems []string
	prompts []rowdecode.Wording
}

// systemSample is the number of chats in which a shared system prompt is looked for.
const systemSample = 100

// findWording returns none if nothing is drawn, or for HoldoutHashFull. It ignores errors, which the next full pass reports.
func (s *split) findWording(ctx context.Context) (w wording) {
	all := s.corpus.settings
	if all.HoldoutHash == HoldoutHashFull || len(all.Validation) > 0 || all.Holdout == holdOutAll {
		return w
	}
	for i := range max(len(all.Sources), 1) {
		own := all
		if len(all.Sources) > 0 {
			own = all.OfSource(i)
		}
		if own.System != "" {
			w.systems = append(w.systems, own.System)
		}
		w.prompts = append(w.prompts, own.rowOptions().Wordings()...)
	}
	// A later stage inherits the rows' own system prompt as data.system, and must still split them as this run does.
	counts, chats := map[string]int{}, 0
	_ = s.corpus.each(ctx, func(d *document) error {
		if d.Kind != rowdecode.Conversation || chats == systemSample {
			return errStop
		}
		chats++
		if m := d.Chat.Messages[0]; m.Role == chat.System {
			counts[m.Content]++
		}
		return nil
	})
	for system, n := range counts {
		if 2*n > chats {
			w.systems = append(w.systems, system)
		}
	}
	return w
}

// remove returns a copy of d without the wording, or d if there is none. The copy's hash and splitKey are still those of d.
func (w wording) remove(d *document) *document {
	if w.systems == nil && w.prompts == nil || d.Kind == rowdecode.PlainText {
		return d
	}
	bare := *d
	bare.hashedTurns = nil
	messages := slices.Clone(d.Chat.Messages)
	if len(messages) > 1 && messages[0].Role == chat.System && slices.Contains(w.systems, messages[0].Content) {
		messages = messages[1:]
	}
	bare.Chat.Messages = messages
	prompt := &bare.Prompt
	if i := slices.IndexFunc(messages, func(m chat.Message) bool { return m.Role == chat.User }); i >= 0 {
		prompt = &messages[i].Content
	}
	for _, fixed := range w.prompts {
		*prompt = fixed.Remove(*prompt)
		bare.Text = strings.TrimPrefix(bare.Text, fixed.Separator)
	}
	return &bare
}
