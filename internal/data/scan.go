package data

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/rowcount"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/base/unicode15"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// summary is the result of scanning a corpus.
type summary struct {
	stats    Stats
	examples bool // pairs or chats rather than plain text
	chats    bool
	replies  replySummary
	requests chat.RequestSummary
	leaks    leaks
	account  rowcount.Counts // Trained and HeldOut are known only after packing
	classes  classSplit
	dropped  droppedBytes
	digest   [32]byte // see digestOf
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

// scan validates, hashes and splits all documents.
func (c *corpus) scan(ctx context.Context, of digestOf) error {
	if err := c.drawSamples(ctx); err != nil {
		return err
	}
	c.summary = summary{}
	c.heldOutRows.reset()
	digest, meter := sha256.New(), newMeter(ctx, "read", 0, c.log)
	digest.Write(of.prefix)
	check := &leakCheck{task: c.task}
	c.checksLeaks = c.split.canLeak()
	defer func() { c.checksLeaks = false }()
	c.split.start(ctx)
	var missing [256]bool
	for _, b := range c.missingBytes {
		missing[b] = true
	}
	var first *file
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
		meter.add(d.Size())
		placed := c.split.add(d)
		if d.more {
			return nil
		}
		if c.stats.Documents == math.MaxInt32 {
			return errors.New("data.path: more than 2^31-1 documents; set data.max_bytes")
		}
		held, excluded, size := placed.held, placed.excluded, placed.bytes
		if err := c.images.number(d.allImages()); err != nil {
			return err
		}
		if c.checksLeaks {
			check.add(placed)
		}
		if c.split.isDrawn() && !excluded {
			c.classes.add(d, held)
		}
		c.replay.matchRow(d)
		if held {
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
	c.split.excluded.addTo(&c.account)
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
