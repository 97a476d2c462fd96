package report

import (
	"slices"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/record"
)

// emptyLists is a model that answers [] to everything, which is right for most rows.
func emptyLists(f *fixture) {
	t := f.Task
	t.DistinctPrompts, t.MajorityBaseline = 100, t.Score.Accuracy
	t.Score.Lists = &record.ListScore{Examples: 100, Expected: 20, Baseline: 0.08}
	t.Score.Repeated = &record.RepeatedReply{Text: "[]", Count: 100}
	t.Graded = &record.GradedScore{Metric: "item F1", Interval: &[2]float64{}, Baseline: 0.08}
}

// summaries is a model whose free text has that chrF, and never matches exactly.
func summaries(chrF float64) func(*fixture) {
	return func(f *fixture) {
		f.Task = &record.Task{
			Examples: 20, DistinctPrompts: 20, MajorityBaseline: 0.05, Change: &record.TaskChange{Interval: [2]float64{-0.1, 0.1}},
			Score: record.TaskScore{
				Interval:    [2]float64{0, 0.16},
				TaskDetails: record.TaskDetails{Text: &record.TextScore{Examples: 20, ChrF: chrF, Baseline: 22, Mismatched: 14}},
			},
			Graded: &record.GradedScore{
				Metric: "chrF", Value: chrF, Interval: &[2]float64{chrF - 4, chrF + 4}, Baseline: 22,
				Before: new(25.0), ChangeInterval: &[2]float64{chrF - 30, chrF - 20},
			},
		}
	}
}

func samplesAnswered(replies ...string) func(*fixture) {
	return func(f *fixture) {
		f.Task, f.HeldOutSamples = nil, nil
		for i, reply := range replies {
			f.HeldOutSamples = append(f.HeldOutSamples, record.HeldOutSample{
				Expected: "abcd"[i : i+1], Tuned: record.Reply{Text: reply, FinishReason: "stop"},
			})
		}
	}
}

func TestClaimsRestOnReplies(t *testing.T) {
	for name, c := range map[string]struct {
		change         func(*fixture)
		learning, task Status
		evidence       string // of either claim
	}{
		"labels":         {func(f *fixture) { f.Task.DistinctPrompts = 100 }, shown, shown, "100 distinct prompts, accuracy is 80.0%"},
		"constant reply": {emptyLists, notShown, notShown, `100 of 100 replies are "[]"`},
		"lists with partial credit": {func(f *fixture) {
			emptyLists(f)
			f.Task.Score.Repeated, f.Task.Score.Lists.F1 = nil, 0.6
			f.Task.Graded.Value, f.Task.Graded.Interval = 0.6, &[2]float64{0.4, 0.8}
		}, shown, shown, "item F1 is 0.600"},
		"rare labels": {func(f *fixture) {
			f.Task.DistinctPrompts = 100
			f.Task.MajorityBaseline = 0.85
			f.Task.Score.Labels = &record.LabelScore{MacroF1: 0.7, Baseline: 0.46}
		}, shown, notShown, "macro F1 is 0.700"},
		"free text":           {summaries(40), shown, shown, "chrF is 40.0 on 20 distinct prompts"},
		"free text, no gain":  {summaries(28), shown, notShown, "chrF did not improve significantly"},
		"short text on topic": {summaries(21), shown, notShown, "paired with other rows, they score 14.0"},
		"unrelated text":      {summaries(15), notShown, notShown, "chrF is 15.0, against 22.0"},
		"too few to refute": {func(f *fixture) {
			summaries(15)(f)
			f.Task.Examples = 3
			f.Task.DistinctPrompts = 3
		}, shown, notShown, "3 distinct prompts"},
		"one expected answer": {func(f *fixture) {
			f.Task.DistinctPrompts = 100
			f.Task.MajorityBaseline = 1
		}, shown, notShown, "not significantly above"},
		"no reply changed": {func(f *fixture) {
			f.Task.DistinctPrompts = 100
			f.Task.Change.SameReplies = true
		}, notShown, notShown, "changed no reply"},
		"repeated prompts": {func(f *fixture) {
			f.Task.DistinctPrompts, f.Task.Change.Interval = 4, [2]float64{0.75, 0.85}
		}, shown, notShown, "100 examples with 4 distinct prompts"},
		"leaked held-out rows": {func(f *fixture) {
			f.config += "  task: {held_out: true}\n"
			f.Data.LeakedHeldOutRows, f.Data.HeldOutDocuments = 30, record.Known[int64](100)
		}, notShown, notShown, "included 30 of 100 held-out rows"},
		"leaked held-out prompts": {func(f *fixture) {
			f.config += "  task: {held_out: true}\n"
			f.Data.LeakedTaskRows, f.Data.TaskRows = 30, 100
		}, shown, notShown, "included 30 of 100 held-out prompts"},
		"equal samples":     {samplesAnswered("a", "a", "a", "a"), notShown, notTested, `4 of 4 replies are "a"`},
		"different samples": {samplesAnswered("a", "a", "c", "a"), shown, notTested, "Loss on"},
	} {
		claims := reportWith(t, c.change).Claims
		find := func(id string) Claim {
			return claims[slices.IndexFunc(claims, func(c Claim) bool { return c.ID == id })]
		}
		learning, task := find("learning"), find("task")
		if learning.Status != c.learning || task.Status != c.task ||
			!strings.Contains(learning.Evidence+task.Evidence, c.evidence) || !strings.Contains(learning.Evidence, "Loss on") {
			t.Errorf("%s: got\n%+v\n%+v", name, learning, task)
		}
	}
}
