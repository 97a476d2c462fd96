package initconfig

import (
	"cmp"

	"github.com/gofsdp/gofsdp/internal/training/learningrate"
	"github.com/gofsdp/gofsdp/internal/training/preference"
)

// chooseRate sets train.lr for plain text and preference pairs.
func (c *Config) chooseRate(m *baseModel, adapters bool) {
	parameters := m.Config.NumParams()
	rate, purpose := learningrate.Text(parameters), "fine-tuning"
	switch {
	case adapters:
		rate, purpose = learningrate.TextLoRA(parameters), "adapters on"
	case !m.pretrained:
		rate, purpose = learningrate.FromScratch(parameters), "training from scratch"
	}
	if adapters && c.unfreezes() && rate > learningrate.MaxBesideLoRA {
		rate, purpose = learningrate.MaxBesideLoRA, "adapters and unfrozen weights of"
	}
	if c.cfg.Train.DPO.LossType == preference.ORPO {
		rate, purpose = learningrate.ORPO(rate), "ORPO of"
	} else if c.cfg.Train.Objective == dpo {
		rate, purpose = learningrate.DPO(rate), "DPO of"
	}
	c.set("train.lr", rate, "for %s a model of this size; cosine decay", purpose)
}

// chooseGRPOOptimizer follows useLoRA, whose alpha changes the rate.
func (c *Config) chooseGRPOOptimizer(m *baseModel, adapters bool) {
	alpha, purpose := 0.0, "GRPO of"
	if adapters {
		alpha, purpose = cmp.Or(c.cfg.Train.LoRA.Alpha, 2*loraRank), "GRPO with adapters on"
	}
	c.set("train.lr", learningrate.GRPO(m.Config.NumParams(), alpha), "for %s a model of this size", purpose)
	c.set("train.schedule", "linear", "as in TRL")
	c.set("train.optimizer.beta2", 0.999, "as in TRL")
	c.set("train.optimizer.weight_decay", 0, "as in TRL")
	if !m.pretrained {
		c.notes = append(c.notes, "GRPO reinforces only replies that the model already gives sometimes, so one without weights learns little")
	}
}
