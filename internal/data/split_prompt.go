package data

import (
	"context"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/imageref"
)

// splitsByPrompt reports whether Settings.HoldoutBy changes the split. Preference pairs are always
// split by prompt; see hashRow.
func (c *corpus) splitsByPrompt() bool {
	return c.settings.HoldoutBy == HoldoutByPrompt && !c.settings.hasPairs() && c.threshold > 0 && c.threshold != holdOutAll
}

// openings are the prompts with which most chats start before they continue, such as a greeting or
// few-shot examples. They do not identify a chat, and neither do the images that nearly all rows have.
type openings map[content]bool

func (o openings) hasImages(t turn) bool { return t.images != 0 && o[content{t.images, anySystem}] }

// openingSample is the number of rows in which openings are looked for.
const openingSample = 1000

// findOpenings ignores errors, which the next full pass reports.
func (c *corpus) findOpenings(ctx context.Context, fixed wording) openings {
	counts := map[content]int{}
	images := map[uint64]int{}
	rows := 0
	_ = c.each(ctx, func(d *document) error {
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
		c.Correct(commonImageCorrection)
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
func (c *corpus) noteUnusedHoldoutBy() {
	switch {
	case c.settings.HoldoutBy != HoldoutByPrompt:
	case len(c.settings.Validation) > 0:
		c.log("data: data.holdout_by has no effect with data.validation")
	case !c.examples:
		c.log("data: data.holdout_by has no effect on plain text, which has no prompts")
	}
}

// CountPrompts reads the training files of d again. It returns the number of rows that have a prompt, and
// the number of groups that HoldoutByPrompt makes of them.
func (d *Data) CountPrompts(ctx context.Context) (rows, distinct int, err error) {
	if d.settings == nil || d.file.onlyText() {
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
	fixed := c.findWording(ctx)
	common := c.findOpenings(ctx, fixed)
	err = c.each(ctx, func(doc *document) error {
		if key, ok := common.promptKey(fixed.remove(doc)); ok && !doc.file.validation {
			keys = append(keys, key)
		}
		return nil
	})
	slices.Sort(keys)
	return len(keys), len(slices.Compact(keys)), err
}
