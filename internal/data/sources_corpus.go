package data

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
)

// sourceReader is the state of one of Settings.Sources in a corpus.
type sourceReader struct {
	key     keyPrefix
	config  Source
	decoder *decoder
	files   []file // a part of corpus.files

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
	s.decoder.ChatTemplate, s.decoder.sample.limit = c.ChatTemplate, s.config.Limit
	alone := corpus{decoder: s.decoder, log: s.key.logger(c.log), task: c.task, ownFiles: c.ownFiles, ownKey: fmt.Sprint(s.key, ": ")}
	files, err = alone.listTraining(ctx, validation)
	c.ignored = append(c.ignored, alone.ignored...)
	for i := range files {
		files[i].source = s
	}
	return files, err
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
