package train

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/model"
)

// Vision selects the training of a multimodal model's vision encoder.
type Vision struct {
	Train bool    `yaml:"train" default:"false" help:"Also train the vision encoder and its mergers, as the decoder is trained: all their weights or, with LoRA, adapters on all their linear layers. It helps on images unlike those of pretraining."`
	LR    float64 `yaml:"lr" default:"0" min:"0" help:"Peak learning rate of whatever is trained in the vision encoder, on the decoder's schedule; 0 uses train.lr."`
}

func (s Settings) trainsVision() bool { return s.TrainsVision() && !s.Infers() }

func (s Settings) checkVisionRate() []error {
	switch {
	case s.Vision.LR == 0:
	case !s.TrainsVision():
		return []error{errors.New("train.vision.lr: has no effect, because the vision encoder is frozen; set train.vision.train to true, or this key to 0")}
	case s.LR == 0:
		return []error{errors.New("train.vision.lr: follows the schedule of train.lr, which is 0; give that a positive value")}
	}
	return nil
}

// checkVisionModel rejects a model that does not suit train.vision.train. a is the adapter that training continues, or nil.
func (s Settings) checkVisionModel(src model.Source, a *peft.Adapter) error {
	_, noTower := src.Vision() // some built-in shapes have one, for plans
	switch {
	case s.Vision.Train && !s.Infers() && noTower != nil && !imagefeed.Supports(src):
		return fmt.Errorf("train.vision.train: %s has no vision encoder; name a model such as Qwen/Qwen3.5-4B, or remove train.vision", src.Name)
	case a == nil || s.Infers() || peft.AdaptsTower(a.Spec) == s.Vision.Train:
		return nil
	case s.Vision.Train:
		return fmt.Errorf("train.vision.train: the adapter %s, which training continues, does not adapt the vision encoder; "+
			"remove train.vision, or merge the adapter with `gofsdp checkpoint export %[1]s DIR` and train that model", a.Dir)
	}
	return fmt.Errorf("train.vision.train: is false, but the adapter %s, which training continues, also adapts the vision encoder; "+
		"set the key to true, or merge the adapter with `gofsdp checkpoint export %[1]s DIR` and train that model", a.Dir)
}

// checkVisionData rejects data that would give a trained vision encoder no gradient. A sample of the data cannot show that.
func (s Settings) checkVisionData(ctx context.Context, d *data.Data, vocab int) error {
	if s.trainsVision() && !sample.ScaleOf(ctx).Sampled() && !imagefeed.HasTrainingImages(d, vocab) {
		return imagefeed.NoTrainingImages(s.Vision.Train)
	}
	return nil
}
