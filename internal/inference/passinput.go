package inference

import (
	"cmp"
	"context"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/tokenizer"
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
	"github.com/gofsdp/gofsdp/internal/train"
	"github.com/gofsdp/gofsdp/internal/trained"
	"github.com/gofsdp/gofsdp/model"
)

// passInput is what a Model reads its input with.
type passInput struct {
	tok     *tokenizer.Tokenizer
	src     model.Source     // see peft.Adapter.Model
	dataset *data.Data       // that the pass closes; may be nil
	images  *data.ImageTable // that the input's ids refer to; nil or empty for text
	agent   *agent           // that the pass closes; may be nil
	queue   *rowQueue        // likewise
}

// settings returns s with images enabled, if the model supports them. Without a limit in s, that of the model's training applies.
func (in *passInput) settings(s data.Settings) data.Settings {
	used, _ := trained.ReadRecord(in.tok.Dir())
	s = used.Complete(imagefeed.Enable(s, in.src))
	s.Images.MaxTokens = cmp.Or(s.Images.MaxTokens, imagefeed.DefaultMaxTokens)
	return s
}

// defaultLossLength returns the sequence length for settings without one. It leaves any error to the reading that follows.
func (in *passInput) defaultLossLength(ctx context.Context, s data.Settings, cfg model.Config) int {
	const unit = 64
	length, limit := trained.DefaultEvalLength, cfg.MaxPositions
	s = in.settings(s)
	s.SequenceLength, s.LongRows, s.WholeRows = cfg.MaxPositions, "truncate", false
	if d, err := train.OpenHeldOut(ctx, s, cfg, in.tok, nil); err == nil {
		defer d.Close() // only read
		length, limit = min(length, limit), maxLossLength(d, cfg)
		if d.HeldOut.HasExamples() {
			for tokens := range d.HeldOut.Lengths() {
				length = max(length, (int(tokens)+unit-1)/unit*unit)
			}
		}
	}
	return min(length, limit)
}

// maxLossLength is train.Settings.MaxSequenceLength for the rows of an evaluation.
func maxLossLength(d *data.Data, cfg model.Config) int {
	if d.HeldOut.HasPairs() && d.LongestSide() <= cfg.MaxPositions {
		return 2 * cfg.MaxPositions
	}
	return cfg.MaxPositions
}

// newTable sets and returns an empty table for the images of rows with the settings s, or nil if the model reads only text.
func (in *passInput) newTable(s data.Settings) *data.ImageTable {
	in.images = data.NewImageTable(in.settings(s))
	return in.images
}

// planImages adds the images that have been read to o. The estimate of their share counts each once.
func (in *passInput) planImages(o *fsdp.Options, d autoplan.Demand) (err error) {
	o.Images, err = imagefeed.Options(in.src, in.images)
	o.Images.RowShare = min(float64(in.images.Tokens())/float64(max(d.Rows*d.PromptTokens+d.Sequences*o.SeqLen, 1)), 1)
	return err
}
