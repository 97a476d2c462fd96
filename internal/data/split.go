package data

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/unicode15"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// summary is the result of scanning a corpus.
type summary struct {
	stats      Stats
	held       bitset
	heldDocs   int
	laterItems int     // documents that follow the first item of their row into its split
	lowest     float64 // smallest draw of a document that is not empty
	examples   bool    // pairs or chats rather than plain text
	chats      bool
	replies    replySummary
	requests   chat.RequestSummary
	leaks      leaks
	excluded   exclusions
	account    rowcount.Counts // Trained and HeldOut are known only after packing
	classes    classSplit
	dropped    droppedBytes
	digest     [32]byte // see digestOf
}

// replySummary records the settings with which a corpus's generation prompts are rendered.
type replySummary struct {
	thinkingOn, thinkingOff int // trained replies of the training split, by thinking mode
	// variables is a hash of all chat_template_kwargs. It is needed because a document's hash omits
	// the kwargs that change only its generation prompts.
	variables [32]byte
}

func (c *corpus) summarizeReplies(d *document, held bool) {
	s := &c.replies
	if len(d.Chat.Variables) > 0 {
		s.variables = sha256.Sum256(unicode15.Appendf(nil, "%x %d %q", s.variables, c.stats.Documents, d.Chat.Variables))
	}
	template, err := c.ChatTemplate() // newBuilder reports the error
	if err != nil || held || !template.SwitchesThinking() {
		return
	}
	for i, m := range d.Chat.Messages {
		if m.Role != chat.Assistant || m.NoLoss {
			continue
		}
		if mode := template.ReplyThinking(d.Chat, i); mode == chat.ThinkingOn || mode == "" && m.HasReasoning() {
			s.thinkingOn++
		} else {
			s.thinkingOff++
		}
	}
}

// droppedBytes counts the bytes of a corpus that the tokenizer has no token for.
type droppedBytes struct {
	count   int
	example byte
}

func (b *droppedBytes) add(d *document, missing *[256]bool) {
	for text := range d.Texts {
		for i := range len(text) {
			if missing[text[i]] {
				b.count, b.example = b.count+1, text[i]
			}
		}
	}
}

// digestOf defines summary.digest: a hash of prefix and the documents' hashes.
type digestOf struct {
	prefix       []byte
	trainingOnly bool
}

// scan validates, hashes and splits all documents. Each draws a number from its
// contents, or its prompt, and the seed, so it stays in its split when other documents
// are added or removed, and duplicates stay together. The wording of the prompts does not count.
func (c *corpus) scan(ctx context.Context, of digestOf) error {
	if err := c.drawSamples(ctx); err != nil {
		return err
	}
	c.summary = summary{lowest: 1}
	c.heldOutRows.reset()
	for _, s := range c.sources {
		s.scanned = sourceCounts{}
	}
	digest, meter := sha256.New(), newMeter(ctx, "read", 0, c.log)
	digest.Write(of.prefix)
	holdsOut := c.threshold > 0 || slices.ContainsFunc(c.files, func(f file) bool { return f.validation || f.tailAt > 0 })
	check := &leakCheck{task: c.task, active: c.threshold != holdOutAll && (holdsOut || c.task.rows != nil)}
	c.checksLeaks = check.active
	defer func() { c.checksLeaks = false }()
	var fixed wording
	if c.threshold > 0 {
		fixed = c.findWording(ctx)
	}
	var common openings
	if c.splitsByPrompt() || c.settings.hasPairs() && c.images != nil && c.threshold > 0 && c.threshold != holdOutAll {
		common = c.findOpenings(ctx, fixed)
	}
	var missing [256]bool
	for _, b := range c.missingBytes {
		missing[b] = true
	}
	var first *file
	var size int64
	var previous rows.Row
	var previousKey uint64
	var buf []byte
	var sampler chat.RequestSampler
	err := c.each(ctx, func(d *document) error {
		if d.Tokens != nil && c.Tokenizer == nil {
			return errTokensWithoutTokenizer
		}
		example := d.isExample()
		if first == nil {
			first, c.examples = d.file, example
		} else if example != c.examples && c.sources == nil {
			return d.file.blame(fmt.Errorf("%s and %s %w", first.path, d.file.path, chat.ErrMixedKinds))
		} else if example {
			c.examples = true
		}
		if len(c.missingBytes) > 0 {
			c.dropped.add(d, &missing)
		}
		n := d.Size()
		meter.add(n)
		size += n
		if d.more {
			check.add(d, false)
			return nil
		}
		if c.stats.Documents == math.MaxInt32 {
			return errors.New("data.path: more than 2^31-1 documents; set data.max_bytes")
		}
		bare := fixed.remove(d)
		if bare != d {
			buf = bare.hashRow(buf)
		}
		splitKey := bare.splitKey
		if common != nil && (d.Rejected == nil || common.hasImages(bare.lastTurn())) {
			if prompt, ok := common.promptKey(bare); ok {
				splitKey = prompt
			}
		}
		if !c.splitsItems && d.Row.IsItem() && rows.AreSiblings(d.Row.Where(), previous.Where()) { // the items of a row follow its first
			splitKey = previousKey
			c.laterItems++
		}
		previous, previousKey = d.Row, splitKey
		draw := unit(key(uint64(c.settings.Seed), useHoldout, splitKey))
		excluded := c.excludeDocument(d, check)
		if size > 0 && !excluded {
			c.lowest = min(c.lowest, draw)
		}
		source := d.file.source
		held := !excluded && (draw < c.threshold && (source == nil || !source.keepsRows) || d.tail || d.file.validation)
		if source != nil {
			source.scanned.add(d, size, held)
		}
		if err := c.images.number(d.allImages()); err != nil {
			return err
		}
		if excluded {
			check.skip()
		} else {
			check.add(d, held)
		}
		if c.threshold > 0 && c.threshold != holdOutAll && !excluded {
			c.classes.add(d, held)
		}
		c.replay.matchRow(d)
		if held {
			c.held.set(c.stats.Documents)
			c.heldDocs++
			c.heldOutRows.add(d)
			c.stats.HeldOutBytes += size
		} else if !excluded {
			d.sampleRequest(&sampler)
		}
		if !held && !excluded || !of.trainingOnly {
			digest.Write(d.hash[:])
		}
		if d.Kind == rowdecode.Conversation {
			c.chats = true
			c.summarizeReplies(d, held || excluded)
		} else if !example && d.Row.JSON() != "" {
			c.stats.TextRows++
		}
		if d.Tokens != nil {
			c.stats.TokenRows++
		}
		c.chats = c.chats || d.GeneratedChat
		c.stats.PlainPrompts = c.stats.PlainPrompts || d.Kind == rowdecode.PromptCompletion && !d.GeneratedChat && !d.file.validation
		c.stats.Documents++
		c.stats.TextBytes += size
		size = 0
		return nil
	})
	if err != nil {
		return err
	}
	if err := cmp.Or(c.finishSources(), c.checkImageColumn()); err != nil {
		return err
	}
	if c.stats.TextBytes == 0 {
		return errEmpty(c.settings.Path, len(c.files))
	}
	for _, f := range c.files {
		c.stats.Skipped += f.skipped.count
		c.stats.EmptyAnswers += f.counts.emptyAnswers()
	}
	c.account = c.countRead()
	c.excluded.addTo(&c.account)
	c.stats.countImages(c.images)
	c.stats.TrainBytes = c.stats.TextBytes - c.stats.HeldOutBytes
	digest.Sum(c.digest[:0])
	c.leaks = check.finish()
	c.requests = c.summarizeRequests(&sampler, c.chats)
	c.replay.matchTask(c.task)
	c.logFormats()
	return nil
}

func errEmpty(paths []string, files int) error {
	return fmt.Errorf("data.path: the corpus is empty: no text in %s (%s)", strings.Join(paths, " "), text.Count(files, "file"))
}

// minTail is the least that is held out of a text file, up to half of it.
const minTail = 64

// split scans the corpus. If the draws leave one split empty, as happens with
// few documents, it holds out the end of the largest text file or else one row.
func (c *corpus) split(ctx context.Context, of digestOf) error {
	bothSplits := func() bool { return 0 < c.heldDocs && c.heldDocs < c.stats.Documents-c.excluded.total() }
	if err := c.scanAndExclude(ctx, of); err != nil || c.threshold == 0 || c.threshold == holdOutAll || c.excluded.leavesNothing() {
		return err
	}
	if c.splitsByPrompt() && c.laterItems > 0 && c.laterItems == c.stats.Documents-1 {
		c.splitsItems = true
		c.Correct("data.holdout_by: prompt splits the items of a dataset's only row")
		return c.split(ctx, of)
	}
	if err := c.splitSources(ctx, of); err != nil || bothSplits() {
		return err
	}
	if f := holdOutTail(c.files, c.threshold*float64(c.stats.TextBytes)); f != nil {
		c.threshold = 0
		if err := c.scan(ctx, of); err != nil {
			return err
		}
		c.logTail(c.stats.HeldOutBytes, f)
		return nil
	}
	for _, s := range c.sources {
		s.keepsRows = false
	}
	c.threshold = math.Nextafter(c.lowest, 1)
	if err := c.scan(ctx, of); err != nil {
		return err
	}
	if bothSplits() {
		c.log("data: "+text.HoldingOut+" %d of %d rows", c.heldDocs, c.stats.Documents)
		return nil
	}
	if c.splitsByPrompt() && c.examples {
		c.log("warning: there is only one distinct prompt, " + text.NoHoldout + "; set data.holdout_by to row")
	} else {
		c.log("warning: there is only one distinct row, " + text.NoHoldout)
	}
	c.threshold = 0
	return c.scan(ctx, of)
}

// holdOutTail marks about so many bytes at the end of the largest text file as held out, and returns
// that file. It returns nil if there is none.
func holdOutTail(files []file, bytes float64) *file {
	largest := &files[0]
	for i := range files {
		if files[i].textBytes > largest.textBytes {
			largest = &files[i]
		}
	}
	size := largest.textBytes
	if size <= 1 {
		return nil
	}
	largest.tailAt, largest.checksum = size-min(max(int64(bytes), minTail), size/2), 0
	return largest
}

func (c *corpus) logTail(bytes int64, f *file) {
	c.log("data: "+text.HoldingOut+" the last %s of %s", text.Bytes(bytes), f.name)
}

// holdOutAll is the threshold of a corpus that is only evaluated.
const holdOutAll = 1

// bitset is a set of document numbers.
type bitset []byte

func (b bitset) has(i int) bool { return i/8 < len(b) && b[i/8]&(1<<(i%8)) != 0 }

func (b *bitset) set(i int) {
	for len(*b) <= i/8 {
		*b = append(*b, 0)
	}
	(*b)[i/8] |= 1 << (i % 8)
}

// add is set, and reports whether i is new.
func (b *bitset) add(i int) bool {
	isNew := !b.has(i)
	b.set(i)
	return isNew
}
