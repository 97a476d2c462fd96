package initconfig

import (
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

const (
	replayKey   = "data.replay"
	replayShare = 0.1
)

// chooseDriftAndReplay sets the keys that need a chat model. If the weights turn out to be a base model's,
// the run skips drift, and warns of replay.
func (c *Config) chooseDriftAndReplay(m *defaults.Model) error {
	if !m.Pretrained || !m.HasChatTemplate() || c.cfg.Train.Weights == "fresh" {
		if c.options.Replay {
			c.Notes = append(c.Notes, "--replay is left out, because "+m.Name+" is not a trained chat model, and so has no replies to keep")
		}
		return nil
	}
	c.set("train.drift", true, "measures how the replies to general prompts change")
	if c.options.Replay {
		c.set(replayKey, replayShare, "share of examples that are the base's own replies, against forgetting")
	}
	if c.cfg.Data.Replay > 0 && c.cfg.Train.Generates() {
		return defaults.ErrReplayObjective
	}
	return nil
}
