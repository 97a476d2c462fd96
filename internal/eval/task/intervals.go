package task

import (
	"math/rand/v2"

	"github.com/gofsdp/gofsdp/internal/base/parallel"
	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// jackknifeGroups bounds how often all scores are computed again.
const jackknifeGroups = 20

// intervals returns the 95% interval of each of score.Figures, by a jackknife over groups of prompts. The graded score
// keeps its own, which is over single prompts. It is nil for too few prompts, and for an outcome from a checkpoint.
func (t *Task) intervals(o *Outcome, graded *record.GradedScore) map[string][2]float64 {
	figures := score.Figures(o.details)
	group, prompts := t.promptGroups()
	if o.parsed == nil || figures == nil || prompts < minJackknifePrompts {
		return nil
	}
	partial := make([]map[string]float64, min(prompts, jackknifeGroups))
	shuffled := rand.New(rand.NewPCG(1, 2)).Perm(prompts) // the rows may be sorted
	parallel.For(0, len(partial), func(k int) {
		partial[k] = t.figuresOf(o, func(i int) bool { return shuffled[group[i]]%len(partial) != k })
	})
	intervals := map[string][2]float64{}
	for _, f := range figures {
		var values []float64
		for _, scores := range partial {
			if value, ok := scores[f.Name]; ok {
				values = append(values, value)
			}
		}
		if len(values) < minJackknifePrompts {
			continue
		}
		// A jackknife's standard error is n - 1 times that of the mean of its values.
		mean, interval := stats.MeanInterval(values)
		half := (interval[1] - mean) * float64(len(values)-1)
		interval = [2]float64{max(f.Value-half, f.Low), min(f.Value+half, f.High)}
		if atBound := f.Value == f.Low || f.Value == f.High; atBound && f.Low == 0 && f.High <= 100 { // equal rows show no spread
			share := stats.WilsonOfShare(f.Value/f.High, prompts)
			interval = [2]float64{share[0] * f.High, share[1] * f.High}
		}
		intervals[f.Name] = interval
	}
	if graded != nil && graded.Interval != nil {
		intervals[graded.Metric] = *graded.Interval
	}
	return intervals
}

// figuresOf returns the scores of some examples, by name.
func (t *Task) figuresOf(o *Outcome, keep func(example int) bool) map[string]float64 {
	part, own := *t, &Outcome{}
	part.examples = nil
	for i, x := range t.examples {
		if keep(i) {
			part.examples = append(part.examples, x)
			own.correct, own.parsed = append(own.correct, o.correct[i]), append(own.parsed, o.parsed[i])
			own.answers, own.replies = append(own.answers, o.answers[i]), append(own.replies, o.replies[i])
		}
	}
	want, _ := part.wanted()
	part.summarize(own, want, own.parsed)
	scores := map[string]float64{}
	for _, f := range score.Figures(own.details) {
		scores[f.Name] = f.Value
	}
	return scores
}
