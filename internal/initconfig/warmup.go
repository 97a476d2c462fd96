package initconfig

import (
	"github.com/gofsdp/gofsdp/internal/planner/autoplan"
)

// applyWarmupRatio keeps init from choosing a warm-up beside the ratio of --set.
func (c *Config) applyWarmupRatio() {
	if !c.fixed["train.warmup_ratio"] {
		return
	}
	if c.cfg.Train.WarmupRatio == 0 {
		c.set("train.warmup", 0, "for the warmup_ratio of --set")
	}
	c.fixed["train.warmup"] = true
}

// checkWarmup rejects a warm-up of --set that exceeds the run, unless the steps are estimates.
func (c *Config) checkWarmup() error {
	if c.Steps == 0 || c.Volume.Sampled || c.hasStandIns() || !c.fixed["train.warmup"] {
		return nil
	}
	return autoplan.Schedule(c.cfg.Train).Check(c.Steps, c.cfg.Train.Epochs)
}
