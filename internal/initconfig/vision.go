package initconfig

import (
	"context"
	"errors"
	"fmt"

	"github.com/gofsdp/gofsdp/internal/batch/imagefeed"
	"github.com/gofsdp/gofsdp/internal/checkpoint/peft"
	"github.com/gofsdp/gofsdp/internal/data/sample"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/train"
)

const trainVisionKey = "train.vision.train"

// chooseVision decides whether the vision encoder is trained, and checks that the model allows it.
func (c *Config) chooseVision(m *defaults.Model) error {
	t := &c.cfg.Train
	if c.options.TrainVision {
		if !imagefeed.Supports(m.Source) {
			return fmt.Errorf("--train-vision: %s has no vision encoder; name a model such as Qwen/Qwen3.5-4B, or leave out the flag", m.Name)
		}
		if c.fixed[trainVisionKey] && !t.Vision.Train {
			return errors.New("--train-vision: contradicts --set train.vision.train=false; leave out one of them")
		}
		c.set(trainVisionKey, true, "also trains the vision encoder, for images unlike those of pretraining")
	}
	_, a, err := peft.Resolve(m.Local, t.LoRA.BaseModel)
	if err != nil {
		return err
	}
	adapted := a != nil && peft.AdaptsTower(a.Spec)
	if adapted {
		c.set(trainVisionKey, true, "the adapter also adapts the vision encoder")
	}
	if adapted || t.Vision.Train { // checkParts checks the other keys, some of which need the rank that useLoRA sets
		vision := train.Settings{Vision: t.Vision, Weights: t.Weights, LoRA: train.LoRA{BaseModel: t.LoRA.BaseModel}}
		_, err = vision.ResolveModel(m.Local)
	}
	return err
}

// checkVisionData rejects training the vision encoder on data that is known to have no images.
func (c *Config) checkVisionData(ctx context.Context, m *defaults.Model) error {
	switch {
	case !c.cfg.Train.TrainsVision() || len(c.todo) > 0 || sample.ScaleOf(ctx).Sampled() ||
		imagefeed.HasTrainingImages(c.Data, m.Config.Vocab):
		return nil
	case m.IsAdapter:
		return fmt.Errorf("the adapter %s also adapts the vision encoder, but no training row has an image; "+
			"merge it with `gofsdp checkpoint export %[1]s DIR`, and train that model", m.Name)
	case c.options.TrainVision:
		return errors.New("--train-vision: no training row has an image; name their column with --image-column, or leave out the flag")
	}
	return imagefeed.NoTrainingImages(c.cfg.Train.Vision.Train)
}
