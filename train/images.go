package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/gofsdp/gofsdp/checkpoint"
	"github.com/gofsdp/gofsdp/data"
	"github.com/gofsdp/gofsdp/data/tokenizer"
	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/hfcache"
	"github.com/gofsdp/gofsdp/internal/training/imagefeed"
	"github.com/gofsdp/gofsdp/model"
	"github.com/gofsdp/gofsdp/record"
)

// defaultImageTokens is the default of data.images.max_tokens.
const defaultImageTokens = 1024

var errNoVisionWeights = errors.New("train.weights: the data has images, which need the model's pretrained vision encoder; use a model with weights, and do not set fresh")

// planImages plans the run again with the vision encoder, if its data or its task has images.
func (r *Run) planImages(place Place, log func(string, ...any)) (err error) {
	o, table := r.Plan.Options, r.Data.Images
	if o.Images, err = imagefeed.Options(r.Model, table); err != nil || table.Len() == 0 {
		return err
	}
	if r.weights != nil {
		if _, err := r.weights.Vision(o.Images.Vision, o.Model.Hidden); err != nil {
			return fmt.Errorf("model: %s: %w", r.Model.Dir, err)
		}
	} else if r.info.Name != "" { // a client checks the data without a device or weights
		return errNoVisionWeights
	}
	log("images: %s of up to %s; the vision encoder stays frozen", Number(table.Len(), "distinct image"), Number(table.MaxTokens(), "token"))
	imagefeed.WarnOfLimit(r.Model.Dir, r.imageLimit(), log)
	if r.Plan, err = fsdp.NewPlan(o); err != nil {
		return err
	}
	return place.fit(r.Plan, r.info)
}

// loadImages gives an engine its vision encoder and the images of table. It returns nil if the plan has no images.
func loadImages(e *fsdp.Engine, weights *checkpoint.Weights, table *data.ImageTable, tick func()) (*imagefeed.Source, error) {
	if e.Plan.Images.MaxTokens == 0 {
		return nil, nil
	} else if weights == nil {
		return nil, errNoVisionWeights
	}
	read, err := weights.Vision(e.Plan.Images.Vision, e.Plan.Model.Hidden)
	if err != nil {
		return nil, err
	}
	source := imagefeed.NewSource(table, e.Plan)
	e.SetImages(source)
	return source, e.WriteVision(func(param string, first int, dst []float32) {
		read(param, first, dst)
		tick()
	})
}

// EvaluateSwappedImages measures the current weights' loss on the sequences of a periodic evaluation, with their
// own images and with swapped ones. It is collective. It returns nil if those sequences have no image, or a loss is
// not finite.
func (r *Run) EvaluateSwappedImages(ctx context.Context) (*record.SwappedImages, error) {
	set, packs := r.Data.HeldOut, r.Work.Train.EvalPacks
	if r.Data.Images.Len() < 2 || !hasImages(set, packs, r.Model.Config.Vocab) {
		return nil, nil
	}
	own, err := Evaluate(ctx, r.Engine, set, packs)
	if err != nil {
		return nil, err
	}
	source := imagefeed.NewSource(imagefeed.Swapped(r.Data.Images), r.Plan)
	defer source.Close()
	defer r.Engine.SetImages(r.images)
	r.Engine.SetImages(source)
	swapped, err := Evaluate(ctx, r.Engine, set, packs)
	if err != nil || !finite(own.Loss+swapped.Loss) {
		return nil, err
	}
	return &record.SwappedImages{Own: own.Loss, Swapped: swapped.Loss}, nil
}

// hasImages reports whether the first n packs of set, or all if n is 0, have an image.
func hasImages(set *data.Dataset, n, vocab int) bool {
	pack := data.NewPack(set.Length())
	pack.End = make([]int32, len(pack.IDs)) // shared prefixes need it
	return slices.ContainsFunc(firstPacks(set, n), func(ref data.PackRef) bool {
		set.Read(ref.Epoch, ref.Pack, pack)
		return int(slices.Max(pack.IDs)) >= vocab
	})
}

// exportImageLimit records the limit at which images were trained on. An export of the whole model
// then writes it to the processor's files.
func (r *Run) exportImageLimit(x *checkpoint.Export) {
	if r.Data.Images.Len() > 0 {
		x.TokenizerConfig[hfcache.ImageTokensKey] = r.imageLimit()
	}
}

func (r *Run) imageLimit() int { return cmp.Or(r.Work.Data.Images.MaxTokens, defaultImageTokens) }

// addProcessorFiles adds those files, with the limit of training, to the export of an adapter for images.
func (r *Run) addProcessorFiles(x *checkpoint.Export) error {
	if r.Data.Images.Len() == 0 {
		return nil
	}
	files, err := r.Data.Images.ProcessorFiles()
	if err == nil {
		maps.Copy(files, x.Extra)
		x.Extra = files
	}
	return err
}

// prefetchImages announces the images of micro-batch m of the current step and of the one after
// it, so that they are decoded while the device computes.
func (d *datasetSource) prefetchImages(current fsdp.Batch, m int) {
	e := d.job.Engine
	if e.Plan.Images.MaxTokens == 0 {
		return
	}
	e.PrefetchImages(current.IDs)
	var next []data.PackRef
	if d.compactor != nil {
		next = d.compactor.packs(m + 1)
	} else if m+1 < d.microBatches {
		next = share(e.Plan, d.packs, m+1)
	}
	if len(next) == 0 {
		next = share(e.Plan, d.nextSampler.Step(d.step+1), 0)
	}
	for _, ref := range next {
		d.job.Train.Read(ref.Epoch, ref.Pack, d.nextPack)
		e.PrefetchImages(d.nextPack.IDs)
	}
}

// inferenceInput is what an Inference reads its input with.
type inferenceInput struct {
	tok    *tokenizer.Tokenizer
	src    model.Source
	images *data.ImageTable // that the input's ids refer to; nil or empty for text
}

// settings returns s with images enabled, if the model supports them. Without a limit in s, that of the model's training applies.
func (in *inferenceInput) settings(s data.Settings) data.Settings {
	if s = imagefeed.Enable(s, in.src); s.Images.MaxTokens == 0 {
		s.Images.MaxTokens = cmp.Or(imagefeed.TrainedLimit(in.tok.Dir()), defaultImageTokens)
	}
	return s
}

// defaultLossLength returns the sequence length for settings without one. It adds room for two images if the rows have any.
func (in *inferenceInput) defaultLossLength(ctx context.Context, s data.Settings) int {
	if s = in.settings(s); imagefeed.Supports(in.src) && s.HasImages(ctx) {
		return defaultEvalLength + 2*s.Images.MaxTokens
	}
	return defaultEvalLength
}

// newTable sets and returns an empty table for the images of rows with the settings s, or nil if the model reads only text.
func (in *inferenceInput) newTable(s data.Settings) *data.ImageTable {
	in.images = data.NewImageTable(in.settings(s))
	return in.images
}

// planImages adds the images that have been read to o. The estimate of their share counts each once.
func (in *inferenceInput) planImages(o *fsdp.Options, d Demand) (err error) {
	o.Images, err = imagefeed.Options(in.src, in.images)
	o.Images.RowShare = min(float64(in.images.Tokens())/float64(max(d.Rows*d.PromptTokens+d.Sequences*o.SeqLen, 1)), 1)
	return err
}
