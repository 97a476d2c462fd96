package verdict

import (
	"cmp"
	"fmt"
	"math"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// MinTaskPrompts is the number of distinct prompts below which neither repeated prompts support
// a claim, nor does a low score refute one.
const MinTaskPrompts = 10

// JudgeTask describes a task's scores. objection is empty if they are significantly above their baselines and the
// initial ones, even if a share of leaked rows was answered from memory.
func JudgeTask(t *record.Task, leaked float64) (evidence, objection string) {
	evidence, objection = judgeAccuracy(t, leaked)
	if t.Graded != nil {
		gradedEvidence, gradedObjection := judgeGraded(t, leaked)
		evidence = gradedEvidence + " " + evidence
		if objection != "" {
			objection = gradedObjection
		}
		if objection == "" && t.Graded.Value <= t.Graded.Baseline { // such as lists that match exactly because they are empty
			objection = fmt.Sprintf("The %s is not above its baseline.", t.Graded.Metric)
		} else if shortfall := behindCopy(t); objection == "" && shortfall != "" {
			objection = "Some edits are right, but " + shortfall + "."
		}
	} else if objection != "" && leaked == 0 && estimatesImproved(t) {
		interval := t.Score.Intervals[score.RSquared]
		evidence += fmt.Sprintf(" As estimates, the numbers have an R-squared of %.3f (%.3f to %.3f), from %.3f before training.",
			t.Score.Numbers.RSquared, interval[0], interval[1], t.Before.Numbers.RSquared)
		objection = ""
	}
	return evidence, objection
}

// behindCopy names a score by which the unchanged input is clearly better than the replies, or returns "". Edit F1 cannot
// show that, because one right edit among many harmful ones beats a copy. More exact matches outweigh a lower chrF.
func behindCopy(t *record.Task) string {
	if t.Graded == nil || t.Graded.Metric != score.EditF1 || t.Score.Interval[0] > t.Copy[score.Accuracy] {
		return ""
	}
	describe := func(metric string, value float64) string {
		return fmt.Sprintf("the %s is %s, against %s for a copy of the input", metric, score.Format(metric, value), score.Format(metric, t.Copy[metric]))
	}
	if t.Score.Interval[1] < t.Copy[score.Accuracy] {
		return describe(score.Accuracy, t.Score.Accuracy)
	}
	if interval, ok := t.Score.Intervals[score.ChrF]; ok && t.Score.Text != nil && interval[1] < t.Copy[score.ChrF] {
		return describe(score.ChrF, t.Score.Text.ChrF)
	}
	return ""
}

// estimatesImproved reports whether numeric replies are clearly closer to the answers than their mean is, and than before training.
// The headline of whole numbers is their accuracy, although prices and counts are seldom exact.
func estimatesImproved(t *record.Task) bool {
	interval, ok := t.Score.Intervals[score.RSquared]
	return ok && t.Before != nil && t.Before.Numbers != nil && interval[0] > max(t.Before.Numbers.RSquared, 0)
}

// HasFewPrompts reports whether the prompts repeat, and too few are distinct for a claim.
func HasFewPrompts(t *record.Task) bool { return distinctPrompts(t) < min(t.Examples, MinTaskPrompts) }

func ofTask(t *record.Task) Verdict {
	h := score.TaskHeadline(t)
	baseline := score.DescribeBaseline(h.BaselineReply)
	switch _, objection := JudgeTask(t, 0); {
	case t.Change != nil && t.Before != nil && t.Before.Correct == t.Examples && t.Score.Correct == t.Examples:
		return NotBetter.because("all replies were right before training too", "score harder rows")
	case t.Change != nil && t.Change.SameReplies:
		return NotBetter.because("training changed no reply", "raise train.lr", "train longer")
	case scoreDecline(t) != "":
		return NotBetter.because(scoreDecline(t), "read the replies that regressed", "lower train.lr", "train for fewer steps")
	case behindCopy(t) != "":
		return NotBetter.because(behindCopy(t), "read the replies", "add rows", "train longer")
	case objection != "" && h.Value <= *h.Baseline:
		return NotBetter.because(fmt.Sprintf("the %s is no higher than that of %s", h.Metric, baseline), "add rows", "train longer", "tune train.lr")
	case objection != "" && (h.Interval == nil || h.Interval[0] <= *h.Baseline) || HasFewPrompts(t):
		return NotBetter.because(fmt.Sprintf("on %s, the %s is not clearly above that of %s", text.Count(distinctPrompts(t), "prompt"), h.Metric, baseline),
			"score more rows", "train longer")
	case objection != "":
		return NotBetter.because(fmt.Sprintf("the %s is not clearly higher than before training", h.Metric), "score more rows", "read the replies")
	case t.Change == nil:
		return Unknown.because(fmt.Sprintf("the %s before training was not measured", h.Metric),
			"set train.task.before to true in a new run, since a resumed one cannot measure it")
	}
	if _, inexact := judgeAccuracy(t, 0); inexact != "" && t.Graded == nil {
		return Better.because("the numbers are clearly closer to the answers than before training, and than their mean, though seldom exact")
	} else if t.Copy != nil {
		baseline = "a constant reply or a copy of the input"
	}
	return Better.because("the replies score clearly higher than before training, and than " + baseline)
}

func formatShare(x float64) string { return score.Format(score.Accuracy, x) }

// distinctPrompts takes the prompts of an older record to be distinct.
func distinctPrompts(t *record.Task) int { return cmp.Or(t.DistinctPrompts, t.Examples) }

// judgeAccuracy describes the accuracy. objection is empty if it is significantly above the baseline and the initial one.
func judgeAccuracy(t *record.Task, leaked float64) (evidence, objection string) {
	prompts, interval := distinctPrompts(t), t.Score.Interval
	size := text.Count(t.Examples, "example")
	if prompts < t.Examples { // greedy replies to one prompt are one observation
		size += " with " + text.Count(prompts, "distinct prompt")
		interval = stats.WilsonOfShare(t.Score.Accuracy, prompts)
	}
	m, baseline := score.AccuracyOf(t), "majority baseline"
	if m.BaselineReply == record.CopiedInput {
		baseline = "copy of the input"
	}
	evidence = fmt.Sprintf("Accuracy is %s on %s (95%% interval: %s to %s; %s: %s).",
		formatShare(t.Score.Accuracy), size, formatShare(interval[0]), formatShare(interval[1]), baseline, formatShare(m.Baseline))
	if c := t.Change; c != nil {
		middle, widening := (c.Interval[0]+c.Interval[1])/2, math.Sqrt(float64(t.Examples)/float64(max(prompts, 1)))
		low, high := max(middle-widening*(middle-c.Interval[0]), -1), min(middle+widening*(c.Interval[1]-middle), 1)
		evidence += fmt.Sprintf(" Training changed it by %+.1f points (%+.1f to %+.1f).", 100*c.Difference, 100*low, 100*high)
		if low-leaked <= 0 {
			objection = "That is no significant improvement."
		}
	}
	if interval[0]-leaked <= m.Baseline {
		objection = "The accuracy is not significantly above the baseline."
	}
	return evidence, objection
}

// judgeGraded is judgeAccuracy for t.Graded.
func judgeGraded(t *record.Task, leaked float64) (evidence, objection string) {
	g := t.Graded
	format := func(x float64) string { return score.Format(g.Metric, x) }
	evidence = fmt.Sprintf("The %s is %s on %s (", g.Metric, format(g.Value), text.Count(distinctPrompts(t), "distinct prompt"))
	if g.Interval != nil {
		evidence += fmt.Sprintf("95%% interval: %s to %s; ", format(g.Interval[0]), format(g.Interval[1]))
	}
	baseline := "best constant reply"
	if t.BaselineReply == record.CopiedInput {
		baseline = "copy of the input"
	}
	evidence += fmt.Sprintf("%s: %s).", baseline, format(g.Baseline))
	if g.Before != nil {
		evidence += fmt.Sprintf(" Before training it was %s.", format(*g.Before))
	}
	switch leaked *= score.Maximum(g.Metric); {
	case g.Interval == nil:
		return evidence, "The prompts are too few for a claim."
	case g.Interval[0]-leaked <= g.Baseline:
		return evidence, "Neither score is significantly above its baseline and improved by training."
	case g.ChangeInterval != nil && g.ChangeInterval[0]-leaked <= 0:
		return evidence, fmt.Sprintf("The %s did not improve significantly.", g.Metric)
	}
	return evidence, ""
}
