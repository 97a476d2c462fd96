package runner

import (
	"time"

	"github.com/gofsdp/gofsdp/internal/checkpoint"
)

// clockCheckInterval is about the longest time between two looks at the checkpoint clock.
const clockCheckInterval = 2 * time.Second

// checkpointClock decides when a timed checkpoint is due.
type checkpointClock struct {
	since      time.Time // the end of the last save's pause, or the start of training
	stepEnded  time.Time
	step       time.Duration // the last step, or the recent mean if that is longer
	meanStep   time.Duration // exponential moving average
	evaluation time.Duration // the last periodic evaluation
}

// observe records a completed step, and the evaluation that followed it, if any.
func (c *checkpointClock) observe(now time.Time, step time.Duration, evaluated bool) {
	if evaluated {
		c.evaluation = max(now.Sub(c.stepEnded)-step, 0)
	}
	c.meanStep += (step - c.meanStep) / 16
	c.stepEnded, c.step = now, max(step, c.meanStep, 1)
}

// stepsUntil returns 0 if period has passed, and otherwise the steps until the next look.
// Each look is a barrier through the launcher, so short steps share one.
func (c *checkpointClock) stepsUntil(period time.Duration) int {
	left := period - c.stepEnded.Sub(c.since)
	if left <= 0 {
		return 0
	}
	return max(int(min(left/2, clockCheckInterval)/c.step), 1)
}

// stepsUntilAuto is stepsUntil for every: auto, whose period is a limit: it saves before the step
// or evaluation that would exceed it. It skips a save if training ends by the time that it is due to be durable.
func (c *checkpointClock) stepsUntilAuto(period, save time.Duration, stepsLeft int, evaluatesNext bool) int {
	next := c.step
	if evaluatesNext {
		next += c.evaluation
	}
	steps := c.stepsUntil(period - next)
	untilEnd := (c.stepEnded.Sub(c.since) + next).Seconds() + float64(stepsLeft-1)*c.step.Seconds()
	if steps == 0 && checkpoint.SkipsLateSave(untilEnd-period.Seconds(), save.Seconds()) {
		return 1
	}
	return steps
}
