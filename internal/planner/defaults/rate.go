package defaults

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/train/learningrate"
	"github.com/gofsdp/gofsdp/internal/train/preference"
)

// chooseRate sets train.lr for plain text and preference pairs.
func (c *Chooser) chooseRate(m *Model, unfreezes bool) {
	parameters := m.Config.NumParams()
	rate, purpose := learningrate.Text(parameters), "fine-tuning"
	switch {
	case c.HasAdapters():
		rate, purpose = learningrate.TextLoRA(parameters), "adapters on"
	case !c.isFineTune():
		rate, purpose = learningrate.FromScratch(parameters), "training from scratch"
	}
	if unfreezes && rate > learningrate.MaxBesideLoRA {
		rate, purpose = learningrate.MaxBesideLoRA, "adapters and unfrozen weights of"
	}
	if c.cfg.Train.DPO.LossType == preference.ORPO {
		rate, purpose = learningrate.ORPO(rate), "ORPO of"
	} else if c.cfg.Train.UsesPairs() {
		rate, purpose = learningrate.DPO(rate), "DPO of"
	}
	c.set("train.lr", rate, "for %s a model of this size; cosine decay", purpose)
}

// chooseGRPOOptimizer sets the rate, which depends on the alpha of any adapters, and TRL's optimizer.
func (c *Chooser) chooseGRPOOptimizer(m *Model, alpha float64) {
	purpose := "GRPO of"
	if c.HasAdapters() {
		purpose = "GRPO with adapters on"
	}
	c.set("train.lr", learningrate.GRPO(m.Config.NumParams(), alpha), "for %s a model of this size", purpose)
	c.set("train.schedule", "linear", "as in TRL")
	c.set("train.optimizer.beta2", 0.999, "as in TRL")
	c.set("train.optimizer.weight_decay", 0, "as in TRL")
	if !m.Pretrained {
		c.Notes = append(c.Notes, "GRPO reinforces only replies that the model already gives sometimes, so one without weights learns little")
	}
}

// needsVisionRate reports whether all weights of the vision encoder are trained, at a rate that is to be chosen.
// Adapters share the decoder's rate.
func (c *Chooser) needsVisionRate() bool {
	return c.cfg.Train.Vision.Train && !c.HasAdapters() && c.chooses("train.vision.lr")
}

func (c *Chooser) chooseVisionRate() {
	if !c.needsVisionRate() {
		return
	}
	rate, source := c.cfg.Train.LR, "train.lr"
	if c.derivedRate > 0 && !c.fixed["train.lr"] {
		rate, source = c.derivedRate, "the derived train.lr"
	}
	c.set("train.vision.lr", fmt.Sprintf("%.2g", rate/5), "a fifth of %s, which keeps the encoder stable", source)
}
