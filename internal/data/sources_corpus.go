package data

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/bitset"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/splitmix"
)

// sourceReader is the state of one of Settings.Sources in a corpus.
type sourceReader struct {
	key     keyPrefix
	config  Source
	decoder *decoder
	files   []file // a part of corpus.files

	// The sample of Source.Limit, by the numbers of the rows and text files, counted from 1.
	leftOut bitset.Set
	lastRow int // 0 until the sample is drawn

	keepsRows bool // none is held out by its draw
	scanned   sourceCounts
}

// sourceCounts is a source's part of a scan.
type sourceCounts struct {
	documents, held  int
	bytes, heldBytes int64
	chats            bool
}

func (s *sourceCounts) add(d placed) {
	s.documents++
	s.bytes += d.bytes
	s.chats = s.chats || d.Kind == rowdecode.Conversation
	if d.held {
		s.held, s.heldBytes = s.held+1, s.heldBytes+d.bytes
	}
}

// prefix is empty for nil, which stands for data.path and data.validation.
func (s *sourceReader) prefix() keyPrefix {
	if s == nil {
		return ""
	}
	return s.key
}

// decoderOf returns the decoder of a source's files. s may be nil.
func (c *corpus) decoderOf(s *sourceReader) *decoder {
	if s == nil {
		return c.decoder
	}
	return s.decoder
}

// listSources puts the files of the sources, in their order, before the validation files.
func (c *corpus) listSources(ctx context.Context, s Settings, validation []file) error {
	var errs []error
	var ends []int
	for i, config := range s.Sources {
		source := &sourceReader{key: sourceKey(i), config: config}
		files, err := source.list(ctx, s.OfSource(i), c, validation)
		c.sources = append(c.sources, source)
		c.files = append(c.files, files...)
		errs = append(errs, source.key.reword(err))
		ends = append(ends, len(c.files))
	}
	c.files = append(c.files, validation...)
	from := 0
	for i, source := range c.sources {
		source.files, from = c.files[from:ends[i]], ends[i]
	}
	return errors.Join(errs...)
}

func (s *sourceReader) list(ctx context.Context, settings Settings, c *corpus, validation []file) (files []file, err error) {
	if settings.hasPairs() != c.settings.hasPairs() {
		return nil, fmt.Errorf("%s: %w", s.key, errPreference)
	}
	if s.decoder, err = newDecoder(settings, c.Tokenizer); err != nil {
		return nil, err
	}
	s.decoder.ChatTemplate = c.ChatTemplate
	alone := corpus{decoder: s.decoder, log: s.key.logger(c.log), task: c.task}
	files, err = alone.listTraining(ctx, validation)
	for i := range files {
		files[i].source = s
	}
	return files, err
}

// drawSamples reads each source that has a limit, and chooses that many of its usable rows by
// selection sampling (Knuth, The Art of Computer Programming, vol. 2, Algorithm 3.4.2 S).
// Later passes do not decode the others.
func (c *corpus) drawSamples(ctx context.Context) error {
	for _, s := range c.sources {
		if s.config.Limit == 0 || s.lastRow > 0 {
			continue
		}
		alone, meter := *c, newMeter(ctx, "sampled", 0, c.log)
		alone.files = s.files
		var usable bitset.Set
		remaining, last := 0, 0
		err := alone.each(ctx, func(d *document) error {
			meter.add(d.Size())
			if !d.more {
				remaining, last = remaining+1, d.number
				usable.Add(d.number)
			}
			return nil
		})
		if err != nil {
			return err
		}
		if remaining < s.config.Limit {
			c.log("data: %s.limit is %d, but the source has only %s", s.key, s.config.Limit, text.Count(remaining, "row"))
		}
		r, needed := splitmix.New(uint64(c.settings.Seed), splitmix.Sample, 0), s.config.Limit
		for number := 1; number <= last; number++ {
			if !usable.Has(number) {
				continue
			}
			if r.Below(uint64(remaining)) < uint64(needed) {
				needed--
			} else {
				s.leftOut.Add(number)
			}
			remaining--
		}
		s.lastRow = last
		if c.settings.MaxBytes == 0 {
			s.lastRow = math.MaxInt // bad rows at the end are still counted
		}
		for i := range s.files {
			s.files[i].checksum = 0
		}
	}
	return nil
}

// nextRow counts a row or text file, and reports whether the source's sample has it.
// The error is errFull after the last one within data.max_bytes.
func (p *pass) nextRow() (sampled bool, err error) {
	switch p.number++; {
	case p.source == nil || p.source.lastRow == 0:
		return true, nil
	case p.number > p.source.lastRow:
		return false, errFull
	}
	return !p.source.leftOut.Has(p.number), nil
}

// finishSources completes a scan: it collects the sources' corrections and checks that each has text.
func (c *corpus) finishSources() error {
	var errs []error
	for _, s := range c.sources {
		for _, name := range s.decoder.Corrections.Names {
			c.Correct(name)
		}
		for _, name := range s.decoder.Corrections.Salts {
			c.CorrectTokens(name)
		}
		switch system := s.config.System; {
		case s.scanned.bytes == 0:
			errs = append(errs, s.key.reword(errEmpty(s.config.Path, len(s.files))))
		case system != nil && *system != "" && !s.scanned.chats:
			errs = append(errs, s.key.reword(errNoChats))
		}
	}
	return errors.Join(errs...)
}

// sourceEnds returns the number of documents up to the end of each source.
func (c *corpus) sourceEnds() (ends []int) {
	end := 0
	for _, s := range c.sources {
		end += s.scanned.documents
		ends = append(ends, end)
	}
	return ends
}

// sourceSalt is the sources' part of the key of a token file of examples. It is empty if they are
// tokenized as the data section says, so that one source has the key of the same data.path.
func (c *corpus) sourceSalt() (salt []byte) {
	rules := func(s Settings) [2]bool { return [2]bool{s.Loss == lossOnAll, s.BadRows == skipBadRows} }
	if slices.ContainsFunc(c.sources, func(s *sourceReader) bool { return rules(s.decoder.settings) != rules(c.settings) }) {
		for _, s := range c.sources {
			salt = fmt.Appendf(salt, " %d %v", s.scanned.documents, rules(s.decoder.settings))
		}
	}
	return salt
}
