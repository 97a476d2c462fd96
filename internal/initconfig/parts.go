package initconfig

import (
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
	"github.com/gofsdp/gofsdp/internal/train/roles"
)

// checkParts checks the keys that choose what trains against the model. It follows useLoRA.
func (c *Config) checkParts() (err error) {
	if t := c.cfg.Train; len(t.Freeze)+len(t.Unfreeze) > 0 || t.Vision.Train {
		_, err = t.ResolveModel(c.Model.Local)
	}
	return err
}

// trainedEquivalent returns how many trained parameters take as much memory as the decoder does with train.freeze.
func (c *Config) trainedEquivalent(m *defaults.Model) float64 {
	const frozenPerTrained = 8 // 2 bytes against 16
	trained, frozen := roles.Sizes(new(c.cfg.Train.PlanOptions(m.Config, 1)))
	return float64(trained + frozen/frozenPerTrained)
}
