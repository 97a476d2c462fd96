package defaults

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/planner/stepsize"
)

// promptRoom is the least by which a run may lengthen the sequences that were chosen for it, as for a longer system prompt.
const promptRoom = 256

// growLength raises a given sequence length to rounded, if it is below needed and config.Config.GrowsSequences
// allows that. It returns the length in force.
func (c *Chooser) growLength(needed, rounded int) int {
	d := &c.cfg.Data
	if c.cfg.GrowsSequences() && needed > d.SequenceLength {
		length := min(rounded, d.MaxSequenceLength, c.cfg.Train.MaxSequenceLength(c.Model.Config))
		c.reasons[stepsize.LengthKey] = fmt.Sprintf("raised from %d, to hold the longest row", d.SequenceLength)
		c.binding.SetBy("the derived value", fmt.Sprint(stepsize.LengthKey, "=", length))
	}
	return d.SequenceLength
}

// AllowGrowth lets a run of init's file lengthen the sequences of preference pairs or prompts. Supervised
// examples get that limit with the size of their steps.
func (c *Chooser) AllowGrowth() {
	const minLimit = 1024
	allowed := *c.cfg
	limit := min(max(minLimit, 2*allowed.Data.SequenceLength), c.Model.Config.MaxPositions)
	allowed.Data.MaxSequenceLength = limit
	if !c.cfg.Train.Supervised() && !c.fixed[stepsize.LengthKey] && allowed.GrowsSequences() {
		c.set(stepsize.MaxLengthKey, limit, "sequences grow up to this length to hold a longer row")
	}
}
