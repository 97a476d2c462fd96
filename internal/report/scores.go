package report

import (
	"fmt"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/eval/score"
)

// ScoreTables returns the details of the task's score, and the held-out loss by source.
func (r *Report) ScoreTables() []score.Table {
	return append(score.TaskTables(r.Task), score.SourceTables(r.Sources, r.run.dpo)...)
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
	return all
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
