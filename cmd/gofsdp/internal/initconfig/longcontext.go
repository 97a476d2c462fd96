package initconfig

import (
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
)

// noteLongSequences says whether sequences beyond longLength can be trained in memory bytes,
// which is 0 if unknown. The estimate is for one CPU rank that recomputes every block.
func (c *Config) noteLongSequences(memory int64) {
	length, s := c.cfg.Data.SequenceLength, c.cfg.Train
	if length <= longLength {
		return
	}
	s.Batch = 1
	s.MicroBatch = 1
	s.Recompute = string(fsdp.RecomputeBlock)
	plan, err := s.NewPlan(c.model.Config, length)
	if err != nil {
		c.notes = append(c.notes, err.Error())
		return
	}
	need := fmt.Sprintf("on a CPU, a sequence of %d tokens needs %s of memory", length, text.Bytes(plan.Bytes()))
	if memory > 0 && plan.Bytes() > memory {
		need += fmt.Sprintf(", and this machine has %s, so the run needs GPUs or a cluster", text.Bytes(memory))
	}
	c.notes = append(c.notes, need+"; gofsdp plan with --hardware g6.12xlarge --ranks 8 --nodes 2 checks it on eight L4s")
}
