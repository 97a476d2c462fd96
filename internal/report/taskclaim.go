package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// minTaskPrompts is the number of distinct prompts below which neither repeated prompts support
// a claim, nor does a low score refute one.
const minTaskPrompts = 10

// minTopicalRatio is how many times higher chrF must be than with mismatched replies to show that they are not generic.
const minTopicalRatio = 1.3

const fixConstantReply = "Read the replies. Balance the answers in the data, add rows, or train longer."

func (r *run) taskClaim() Claim {
	t, hasFiles := r.Task, cmp.Or(r.config["train.task.path"], "[]") != "[]"
	onHeldOut := !hasFiles && r.config["train.task.held_out"] == "true"
	switch {
	case r.InfrastructureOnly:
		return notTested.because("The model was trained on random tokens.").next("Set data.path and train.task.path.")
	case t == nil && hasFiles:
		return notTested.because("The run did not reach its final task evaluation.").next(finishRun)
	case t == nil && onHeldOut:
		return notTested.because("No held-out row was scored.").next("See the run's output for the reason; train.task.limit scores that many rows whatever their time.")
	case t == nil && r.grpo[callsMetric] != nil:
		return notTested.because("A run with tools has no task.").next("Score other prompts with gofsdp eval and its --tool or --environment.")
	case t == nil:
		return notTested.because("No task was evaluated.").next("Set train.task.path to prompts with known answers.")
	}
	// A claim has to hold even if every leaked row was answered from memory.
	leaked, note := leakage(r.Data.LeakedTaskRows, r.Data.TaskRows, "task row")
	unleak := "Remove the task's rows from data.path"
	if onHeldOut {
		leaked, note = leakage(r.Data.LeakedTaskRows, r.Data.TaskRows, "held-out prompt")
		// An older record counts only the rows that were trained with the same answer.
		if share, rowsNote := leakage(r.Data.LeakedHeldOutRows, int(orZero(r.Data.HeldOutDocuments)), "held-out row"); share > leaked {
			leaked, note = share, rowsNote
		}
		unleak = "Remove the held-out prompts from data.path"
		if cmp.Or(r.config["data.validation"], "[]") == "[]" && r.config["data.holdout_by"] != "prompt" {
			unleak = "Set data.holdout_by to prompt"
		}
	}
	evidence, objection := judgeAccuracy(t, leaked)
	if t.Graded != nil {
		gradedEvidence, gradedObjection := judgeGraded(t, leaked)
		evidence = gradedEvidence + " " + evidence
		if objection != "" {
			objection = gradedObjection
		}
	}
	if t.Change == nil {
		evidence += " It was not measured before training, so the effect of training is unknown."
	}
	evidence += note
	improve, guard := "Read the wrong answers; train longer, or evaluate more examples.", "Guard later runs with train.task.min_accuracy."
	if t.Graded != nil && t.Graded.Metric != score.RSquared {
		guard = fmt.Sprintf("Read some replies: %s measures their overlap with the expected answers, not whether they are right.", t.Graded.Metric)
	}
	if repeated := t.Score.Repeated; repeated != nil {
		evidence, improve = evidence+" "+score.DescribeRepetition(repeated, t.Examples)+".", fixConstantReply
	}
	if len(t.Score.Advice) > 0 {
		improve = strings.Join(t.Score.Advice, ". ") + "."
		guard = improve
	}
	switch {
	case leaked > maxLeakage:
		return notShown.because("%s", evidence).next(strings.Join(append([]string{unleak}, t.Score.Advice...), ". ") + ".")
	case t.Err() != nil:
		return notShown.because("%s The required minimum is %s.", evidence, percent(t.MinAccuracy)).next(improve)
	case t.Change != nil && t.Change.SameReplies:
		return notShown.because("%s Training changed no reply.", evidence).next(improve)
	case objection != "":
		return notShown.because("%s %s", evidence, objection).next(improve)
	case distinctPrompts(t) < min(t.Examples, minTaskPrompts):
		return notShown.because("%s The prompts repeat, and too few are distinct.", evidence).next("Evaluate more distinct prompts.")
	}
	return shown.because("%s", evidence).next(guard)
}

// distinctPrompts takes the prompts of an older record to be distinct.
func distinctPrompts(t *record.Task) int { return cmp.Or(t.DistinctPrompts, t.Examples) }

// judgeAccuracy describes the accuracy. objection is empty if it is significantly above the baseline and the initial one.
func judgeAccuracy(t *record.Task, leaked float64) (evidence, objection string) {
	prompts, interval := distinctPrompts(t), t.Score.Interval
	size := text.Count(t.Examples, "example")
	if prompts < t.Examples { // greedy replies to one prompt are one observation
		size += " with " + text.Count(prompts, "distinct prompt")
		interval = stats.Wilson(int(math.Round(t.Score.Accuracy*float64(prompts))), prompts)
	}
	m, baseline := score.AccuracyOf(t), "majority baseline"
	if m.BaselineReply == record.CopiedInput {
		baseline = "copy of the input"
	}
	evidence = fmt.Sprintf("Accuracy is %s on %s (95%% interval: %s to %s; %s: %s).",
		percent(t.Score.Accuracy), size, percent(interval[0]), percent(interval[1]), baseline, percent(m.Baseline))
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

// judgeReplies returns what the replies of a supervised run add to the evidence of its loss, and
// the next step if they refute the claim of learning.
func (r *run) judgeReplies() (evidence, refuted string) {
	t := r.Task
	if t == nil {
		if reply := score.RepeatedSample(r.HeldOutSamples); reply != nil {
			return "But " + score.DescribeRepetition(reply, len(r.HeldOutSamples)) + ".", fixConstantReply
		}
		return "", ""
	}
	if t.DistinctPrompts == 0 { // an older record has no baselines for its scores
		return "", ""
	}
	prompts := text.Count(t.DistinctPrompts, "distinct prompt")
	if t.Change != nil && t.Change.SameReplies {
		return fmt.Sprintf("But training changed no reply to the task's %s.", prompts), "Raise train.lr or train longer, unless the replies were right before training."
	}
	// A score that covers few examples says little about the task.
	metrics := slices.DeleteFunc(score.Metrics(t, t.Score), func(m score.Metric) bool { return 4*m.Examples < t.Examples })
	if t.Graded != nil {
		slices.Reverse(metrics) // the scores with partial credit come first
	}
	better := slices.IndexFunc(metrics, score.Metric.BeatsBaseline)
	m := metrics[max(better, 0)]
	evidence = fmt.Sprintf("On the task's %s, %s is %s, against %s for %s.",
		prompts, m.Name, score.Format(m.Name, m.Value), score.Format(m.Name, m.Baseline), score.DescribeBaseline(m.BaselineReply))
	if t.Score.Repeated != nil {
		evidence += " " + score.DescribeRepetition(t.Score.Repeated, t.Examples) + "."
	}
	// On open-ended prompts, one long text can reach the chrF of a small model whose replies are on topic.
	if s := t.Score.Text; better < 0 && m.Name == score.ChrF && s.ChrF > minTopicalRatio*s.Mismatched {
		return evidence + fmt.Sprintf(" The replies follow their prompts: paired with other rows, they score %s.", score.Format(m.Name, s.Mismatched)), ""
	}
	if better < 0 && t.MajorityBaseline < 1 && (t.DistinctPrompts >= minTaskPrompts || t.Score.Repeated != nil) {
		return evidence + " No score of the task is better than a constant reply's.", fixConstantReply
	}
	return evidence, ""
}
