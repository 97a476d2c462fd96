package initconfig

import (
	"fmt"

	"github.com/gofsdp/gofsdp/fsdp"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/planner/defaults"
)

// noteLongSequences says whether sequences beyond defaults.LongLength can be trained in memory bytes,
// which is 0 if unknown. The estimate is for one CPU rank that recomputes every block.
func (c *Config) noteLongSequences(memory int64) {
	length, s := c.cfg.Data.SequenceLength, c.cfg.Train
	if length <= defaults.LongLength {
		return
	}
	s.Batch = 1
	s.MicroBatch = 1
	s.Recompute = string(fsdp.RecomputeBlock)
	plan, err := s.NewPlan(c.Model.Config, length)
	if err != nil {
		c.Notes = append(c.Notes, err.Error())
		return
	}
	need := fmt.Sprintf("on a CPU, a sequence of %d tokens needs %s of memory", length, text.Bytes(plan.Bytes()))
	if memory > 0 && plan.Bytes() > memory {
		need += fmt.Sprintf(", and this machine has %s, so the run needs GPUs or a cluster", text.Bytes(memory))
	}
	c.Notes = append(c.Notes, need+"; gofsdp plan with --hardware g6.12xlarge --ranks 8 --nodes 2 checks it on eight L4s")
}
