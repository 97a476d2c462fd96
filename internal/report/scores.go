package report

import (
	"fmt"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// ScoreTables returns the details of the task's score, and the held-out loss by source.
func (r *Report) ScoreTables() []score.Table {
	tables := append(score.TaskTables(r.Task), score.SourceTables(r.Sources, r.run.dpo)...)
	if t := r.Failures.table(math.MaxInt); t != nil {
		return slices.Insert(tables, 0, *t)
	}
	return tables
}

// taskResults returns the accuracy, and the main score of each kind of answer.
func (r *run) taskResults() []Result {
	t := r.Task
	if t == nil {
		return nil
	}
	all := []Result{{"task accuracy", t.Score.Accuracy, "fraction", t.Score.Interval[:], "95% interval, " + text.Count(t.Examples, "example")}}
	if s := t.Score.Labels; s != nil {
		all = append(all, Result{"macro F1", s.MacroF1, "ratio", nil, "mean of " + text.Count(s.Labels, "label")})
	}
	if s := t.Score.JSON; s != nil {
		all = append(all, Result{"valid JSON", s.ValidRate, "fraction", nil, "of " + text.Count(s.Examples, "example")})
	}
	if s := t.Score.Lists; s != nil {
		all = append(all, Result{score.ItemF1, s.F1, "ratio", nil, fmt.Sprintf("of %d expected items; precision %.3f, recall %.3f", s.Expected, s.Precision, s.Recall)})
	}
	if s := t.Score.Text; s != nil {
		all = append(all, Result{score.ChrF, s.ChrF, "score", nil, "0 to 100, " + text.Count(s.Examples, "example")})
	}
	if s := t.Score.Numbers; s != nil && t.Graded != nil {
		all = append(all, Result{"mean absolute error", s.MAE, "score", nil, fmt.Sprintf("%.4g for the best constant reply", s.BaselineMAE)},
			Result{"Pearson correlation", s.Pearson, "ratio", nil, fmt.Sprintf("Spearman's is %.3f", s.Spearman)})
	}
	if s := t.Score.Calls; s != nil && s.NoCallExpected > 0 {
		all = append(all, Result{
			"correct without a call",
			float64(s.NoCallCorrect) / float64(s.NoCallExpected),
			"fraction",
			nil,
			fmt.Sprintf("of %d that expect text", s.NoCallExpected),
		})
	}
	if s := t.Score.Calls; s != nil && s.Expected > 0 {
		all = append(all, Result{
			"correct tool calls",
			float64(s.Correct) / float64(s.Expected),
			"fraction",
			nil,
			fmt.Sprintf("of %d expected; %d extra", s.Expected, s.Extra),
		})
	}
	return withGradedScore(all, t)
}

// withGradedScore moves the task's score with partial credit to the front of its results, and gives it its interval.
func withGradedScore(all []Result, t *record.Task) []Result {
	g := t.Graded
	if g == nil {
		return all
	}
	graded := Result{Name: g.Metric, Value: g.Value, Unit: "ratio", Basis: text.Count(t.Examples, "example")}
	if g.Metric == score.PointAccuracy {
		graded.Unit = "fraction"
	}
	if i := slices.IndexFunc(all, func(r Result) bool { return r.Name == g.Metric }); i >= 0 {
		graded = all[i]
		all = slices.Delete(all, i, i+1)
	}
	if g.Interval != nil {
		graded.Range, graded.Basis = g.Interval[:], "95% interval; "+graded.Basis
	}
	return slices.Insert(all, 0, graded)
}

func (r *run) sourceResults() (all []Result) {
	for i, s := range r.Data.Sources {
		all = append(all, Result{fmt.Sprint("share of source ", i), s.Share, "fraction", nil, "of the trained tokens: " + truncate(s.Name, 80)})
		if s.HeldOutLoss != nil {
			all = append(all, Result{fmt.Sprint("loss of source ", i), *s.HeldOutLoss, "nats/token", nil, "held out from " + truncate(s.Name, 80)})
		}
	}
	return all
}
