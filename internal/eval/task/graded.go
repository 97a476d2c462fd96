package task

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// minJackknifePrompts is the number of distinct prompts below which a graded score has no interval.
const minJackknifePrompts = 5

// promptGroups numbers the distinct prompts, and returns each example's number.
func (t *Task) promptGroups() (group []int, groups int) {
	numbers := map[string]int{}
	for _, x := range t.examples {
		key := fmt.Sprint(formatIDs(x.PromptIDs), x.choices)
		if _, known := numbers[key]; !known {
			numbers[key] = len(numbers)
		}
		group = append(group, numbers[key])
	}
	return group, len(numbers)
}

// rarelyMatches reports whether good replies seldom equal their answers.
func (t *Task) rarelyMatches() bool {
	return t.hasSentences || slices.Contains([]string{score.BoxF1, score.PointAccuracy, score.SpanIoU, score.RSquared}, t.graded)
}

// mainMetric returns t.graded, unless most replies to expected boxes are points, and fewer are boxes,
// or too few different numbers remain after Keep.
func (t *Task) mainMetric(o *Outcome) string {
	if t.graded == score.RSquared && o.details.Numbers == nil {
		return ""
	}
	p := o.details.Points
	if t.graded == score.BoxF1 && p != nil && 2*p.Predicted > p.Examples && 2*o.details.Boxes.Predicted < p.Examples {
		return score.PointAccuracy
	}
	return t.graded
}

// gradedScore returns the main score of r, the record of these outcomes, if it has partial credit. It then sets
// r.BaselineReply. before may be nil.
func (t *Task) gradedScore(r *record.Task, before, after *Outcome) *record.GradedScore {
	find := func(s record.TaskScore) (score.Metric, bool) {
		all := score.Metrics(r, s)
		if i := slices.IndexFunc(all, func(m score.Metric) bool { return m.Name == t.mainMetric(after) }); i >= 0 {
			return all[i], true
		}
		return score.Metric{}, false
	}
	m, ok := find(r.Score)
	if !ok {
		return nil
	}
	r.BaselineReply = m.BaselineReply
	g := &record.GradedScore{Metric: m.Name, Value: m.Value, Baseline: m.Baseline, Interval: t.jackknife(m.Value, after.influence)}
	if g.Interval != nil {
		g.Interval[1] = min(g.Interval[1], score.Maximum(m.Name))
		if m.Name != score.RSquared {
			g.Interval[0] = max(g.Interval[0], 0)
		}
	}
	if before == nil || len(before.influence) != len(after.influence) { // an older checkpoint has none
		return g
	}
	if initial, ok := find(*r.Before); ok && t.mainMetric(before) == m.Name {
		paired := slices.Clone(after.influence)
		for i := range paired {
			paired[i] -= before.influence[i]
		}
		g.Before, g.ChangeInterval = &initial.Value, t.jackknife(m.Value-initial.Value, paired)
	}
	return g
}

// jackknife returns the 95% interval of a statistic, given how much it falls without each example.
// Examples with the same prompt are left out together. It returns nil for too few prompts.
func (t *Task) jackknife(value float64, influence []float32) *[2]float64 {
	group, groups := t.promptGroups()
	if groups < minJackknifePrompts {
		return nil
	}
	n, sums := float64(groups), make([]float64, groups)
	var mean, squares float64
	for i, x := range influence {
		sums[group[i]] += float64(x)
		mean += float64(x) / n
	}
	for _, x := range sums {
		squares += (x - mean) * (x - mean)
	}
	half := stats.T95(n-1) * math.Sqrt(squares*(n-1)/n)
	return &[2]float64{value - half, value + half}
}
