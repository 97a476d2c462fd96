package score

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/record"
)

// The names of the headline metrics that have no other constant.
const (
	Accuracy       = "accuracy"
	MeanReward     = "mean reward"
	RewardAccuracy = "reward accuracy"
	Loss           = "loss"
)

// Headline is the one score by which every output describes a run.
type Headline struct {
	Metric   string      `json:"metric"`
	Value    float64     `json:"value"`
	Interval *[2]float64 `json:"interval,omitempty"` // 95%
	Baseline *float64    `json:"baseline,omitempty"` // of BaselineReply, or of chance
	Before   *float64    `json:"before,omitempty"`   // before training, or at BeforeStep
	// BaselineReply is empty for chance, and for older records, whose baseline is a constant reply.
	BaselineReply record.BaselineReply `json:"baseline_reply,omitempty"`
	// BeforeStep is that of a mean reward. It is 0 unless the rewards changed during the run.
	BeforeStep int    `json:"before_step,omitempty"`
	On         string `json:"on"` // what was scored, such as "55 examples"
}

// HeadlineOf returns the most direct measure of the model's quality that a run has, or nil.
func HeadlineOf(run *record.Run) *Headline {
	if run.Task != nil {
		return TaskHeadline(run.Task)
	}
	if after := cmp.Or(run.GRPO.Exported, run.GRPO.After); after != nil {
		h := &Headline{Metric: MeanReward, Value: after.Metrics["reward"], On: text.Count(after.Prompts, "held-out prompt")}
		if after.Replies != nil && after.Replies.Scored < after.Prompts {
			h.On = fmt.Sprintf("%d of %s", after.Replies.Scored, h.On)
		}
		if before := run.GRPO.Before; before != nil {
			h.Before, h.BeforeStep = new(before.Metrics["reward"]), before.Step
		}
		return h
	}
	if accuracy, ok := run.Figures.HeldOutRewardAccuracy.Get(); ok {
		return &Headline{Metric: RewardAccuracy, Value: accuracy, Baseline: new(0.5), On: "the held-out pairs"}
	}
	if loss, ok := run.Figures.HeldOutLoss.Get(); ok {
		return &Headline{Metric: Loss, Value: loss, On: "the held-out data"}
	}
	return nil
}

// TaskHeadline prefers the score with partial credit, because a good sentence or list need not match exactly.
func TaskHeadline(t *record.Task) *Headline {
	on := text.Count(t.Examples, "example")
	if g := t.Graded; g != nil {
		return &Headline{
			Metric: g.Metric, Value: g.Value, Interval: g.Interval, Before: g.Before, On: on,
			Baseline: &g.Baseline, BaselineReply: t.BaselineReply,
		}
	}
	h := &Headline{
		Metric: Accuracy, Value: t.Score.Accuracy, Interval: &t.Score.Interval, On: on,
		Baseline: new(AccuracyOf(t).Baseline), BaselineReply: t.BaselineReply,
	}
	if t.Before != nil {
		h.Before = &t.Before.Accuracy
	}
	return h
}

// Beats reports whether h is better than another value of its metric.
func (h *Headline) Beats(other *Headline) bool {
	if h.Metric == Loss {
		return h.Value < other.Value
	}
	return h.Value > other.Value
}

// Text formats the value.
func (h *Headline) Text() string { return Format(h.Metric, h.Value) }

// Range formats the interval, or returns "".
func (h *Headline) Range() string {
	if h.Interval == nil {
		return ""
	}
	return Format(h.Metric, h.Interval[0]) + " to " + Format(h.Metric, h.Interval[1])
}

// String is one line, as in "accuracy of 80.0% on 55 examples, from 0.0% before training (95% CI 67.6% to 88.4%; baseline 5.5%)".
func (h *Headline) String() string {
	line := fmt.Sprintf("%s of %s on %s", h.Metric, h.Text(), h.On)
	if h.Before != nil && h.Metric == MeanReward {
		line += fmt.Sprintf(", from %s at step %d", Format(h.Metric, *h.Before), h.BeforeStep)
	} else if h.Before != nil {
		line += fmt.Sprintf(", from %s before training", Format(h.Metric, *h.Before))
	}
	var details []string
	if h.Interval != nil {
		details = append(details, "95% CI "+h.Range())
	}
	if h.Baseline != nil && h.BaselineReply == record.CopiedInput {
		details = append(details, "baseline "+Format(h.Metric, *h.Baseline)+", by copying the input")
	} else if h.Baseline != nil {
		details = append(details, "baseline "+Format(h.Metric, *h.Baseline))
	}
	if details != nil {
		line += " (" + strings.Join(details, "; ") + ")"
	}
	return line
}
