package imagefeed

import (
	"errors"
	"slices"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/imageid"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/model/vision"
)

// ErrNoTrainingImages rejects train.vision.train for data without images.
var ErrNoTrainingImages = errors.New("train.vision.train: no training row has an image; " +
	"name the column of images with data.images.column, or remove train.vision")

// NoTrainingImages returns ErrNoTrainingImages if train.vision.train is set, and otherwise the same error for train.unfreeze.
func NoTrainingImages(visionTrain bool) error {
	if visionTrain {
		return ErrNoTrainingImages
	}
	return errors.New("train.unfreeze: a part of the vision encoder is trained, but no training row has an image; " +
		"name the column of images with data.images.column, or leave the encoder frozen")
}

// TowerParams counts the vision encoder's own parameters if o trains or adapts it, and is otherwise 0.
func TowerParams(o fsdp.Options) (n int64) {
	if !o.Images.Train {
		return 0
	}
	for _, p := range vision.Params(o.Images.Vision, o.Model.Hidden) {
		n += int64(p.Len())
	}
	return n
}

// TrainableParams counts the parameters that o trains in the decoder and the vision encoder.
func TrainableParams(o fsdp.Options) (n int64) {
	for _, p := range o.Trainable() {
		n += int64(p.Len())
	}
	return n
}

// HasTrainingImages reports whether the training split of d has an image. vocab is the model's vocabulary size.
func HasTrainingImages(d *data.Data, vocab int) bool {
	if d.Images.Len() == 0 {
		return d.Images.MaxTokens() > 0 // those of episodes
	}
	isImage := func(id int32) bool { return imageid.Is(id, vocab) }
	if d.Prompts != nil { // GRPO has no packs
		for _, p := range d.Prompts.Train {
			if slices.ContainsFunc(p.PromptIDs, isImage) {
				return true
			}
		}
		return false
	}
	pack := d.Train.NewPack()
	for i := range d.Train.Packs() {
		d.Train.Read(0, i, pack)
		if slices.ContainsFunc(pack.IDs, isImage) {
			return true
		}
	}
	return false
}
