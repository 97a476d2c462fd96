package data

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"

	"github.com/gofsdp/gofsdp/internal/base/progress"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
)

// trainerFormat is raised when the trainer gives another tokenizer for the same
// text.
const trainerFormat = 1

// loadTokenizer returns the tokenizer that s selects, or nil if it has to be trained.
func loadTokenizer(s Settings, model *tokenizer.Tokenizer) (*tokenizer.Tokenizer, error) {
	switch s.Tokenizer {
	case TokenizerTrain:
		return nil, nil
	case TokenizerModel:
		if model == nil {
			return nil, fmt.Errorf("data.tokenizer: the model has no tokenizer; give the path of a tokenizer.json, or %s", TokenizerTrain)
		}
		return model, nil
	}
	t, err := tokenizer.Load(s.Tokenizer)
	if err != nil {
		return nil, fmt.Errorf("data.tokenizer: %w", err)
	}
	return t, nil
}

// trainTokenizer returns a tokenizer for the training split and its file name in the cache.
func (c cache) trainTokenizer(ctx context.Context, docs *corpus) (*tokenizer.Tokenizer, string, error) {
	vocabSize := docs.settings.VocabSize
	prefix := fmt.Appendf(nil, "gofsdp tokenizer %d %d\n", trainerFormat, vocabSize)
	if err := docs.split.choose(ctx, digestOf{prefix: prefix, trainingOnly: true}); err != nil {
		return nil, "", err
	}
	if docs.split.excluded.leavesNothing() {
		docs.split.reportExclusions()
		return nil, "", docs.refused()
	}
	name := fmt.Sprintf("%x.tokenizer.json", docs.scanned.Digest)
	t, err := c.loadOrTrain(ctx, filepath.Join(c.dir, name), vocabSize, docs)
	if _, ok := errors.AsType[*tokenizer.TooLittleError](err); ok {
		err = fmt.Errorf("data.vocab_size: %w", err)
	}
	return t, name, err
}

func (c cache) loadOrTrain(ctx context.Context, path string, vocabSize int, docs *corpus) (*tokenizer.Tokenizer, error) {
	if t := c.loadTrained(path, vocabSize); t != nil {
		return t, nil
	}
	unlock, err := c.lock(ctx, path)
	if err != nil {
		return nil, err
	}
	defer unlock()
	// Another process may have trained it in the meantime.
	if t := c.loadTrained(path, vocabSize); t != nil {
		return t, nil
	}
	progress.Log(ctx, c.log)("training a tokenizer of %d entries on the training split", vocabSize)
	t, err := tokenizer.Train(trainingTexts(ctx, docs), tokenizer.Options{VocabSize: vocabSize})
	if err != nil {
		return nil, err
	}
	return t, c.create(path, func(f *os.File) error { return t.Write(f) })
}

// loadTrained returns nil where the tokenizer has to be trained.
func (c cache) loadTrained(path string, vocabSize int) *tokenizer.Tokenizer {
	t, err := tokenizer.Load(path)
	if err == nil && t.VocabSize() != vocabSize {
		err = fmt.Errorf("%s has %d entries, not %d", path, t.VocabSize(), vocabSize)
	}
	if err == nil {
		return t
	}
	if !errors.Is(err, fs.ErrNotExist) {
		c.log("%v; training it again", err)
	}
	return nil
}

// Texts streams the text of s.Path for training a tokenizer. A long file comes
// in pieces that end at word boundaries. An error ends the sequence.
func Texts(ctx context.Context, s Settings) (iter.Seq2[string, error], error) {
	return TextsWithLog(ctx, s, nil)
}

// TextsWithLog is Texts, and logs the detected formats, progress and skipped rows.
func TextsWithLog(ctx context.Context, s Settings, log func(format string, args ...any)) (iter.Seq2[string, error], error) {
	s.Holdout, s.Validation = 0, nil
	c, err := newCorpus(ctx, s, nil, log)
	if err != nil {
		return nil, err
	}
	if err := c.scan(ctx, digestOf{}); err != nil {
		return nil, err
	}
	if s.EmptyAnswers == skipEmptyAnswers {
		sumCounts(c.files).report(&c.reporter, c.settings)
	}
	return trainingTexts(ctx, c), nil
}

// trainingTexts streams the text that is not held out.
func trainingTexts(ctx context.Context, c *corpus) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		number := 0
		err := c.each(ctx, func(d *document) error {
			for text := range d.Texts {
				if c.split.trainsOn(number) && !yield(text, nil) {
					return errStop
				}
			}
			if !d.more {
				number++
			}
			return nil
		})
		if err != nil {
			yield("", err)
		}
	}
}
