package defaults

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/train/preference"
)

// chooseDPO changes the supervised settings to those for preference pairs.
func (c *Chooser) chooseDPO(m *Model) {
	c.set("train.objective", dpo, "the rows are preference pairs")
	lossType := c.cfg.Train.DPO.LossType
	loss := preference.Of(lossType)
	c.set("train.dpo.beta", loss.UsualBeta, "%s", loss.BetaHelp)
	if lossType == preference.SimPO {
		c.explain("train.dpo.simpo_gamma", "the margin that the chosen answer's reward should have")
	} else if lossType == preference.ORPO {
		return // its own supervised term teaches the answers
	}
	c.explain("train.dpo.sft_weight", "raise it, up to 1, if logps/chosen falls and the replies get worse")
	if !m.Pretrained || c.Chats && !m.HasChatTemplate() {
		c.Notes = append(c.Notes, fmt.Sprintf("DPO only ranks answers, so it cannot teach %s to reply or to stop%s",
			m.Name, text.Remedies("fine-tune it on the chosen answers first", "name an instruct model")))
	}
}
