package task

import (
	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// majorityBaseline is the accuracy of always giving the most frequent answer or,
// if that is better, the most frequently correct position among the choices.
func (t *Task) majorityBaseline() float64 {
	var want []score.Answer
	byPosition, best := map[int]int{}, 0
	for _, x := range t.examples {
		want = append(want, x.want)
		if t.MultipleChoice() {
			byPosition[x.correct]++
		}
		best = max(best, byPosition[x.correct])
	}
	return float64(max(best, score.BestConstant(want))) / float64(len(t.examples))
}

// Score summarizes the outcome.
func (o *Outcome) Score() record.TaskScore {
	s := record.TaskScore{Wrong: o.wrong, Advice: o.advice, TaskDetails: o.details}
	for _, correct := range o.correct {
		if correct {
			s.Correct++
		}
	}
	s.Accuracy, s.Interval = float64(s.Correct)/float64(len(o.correct)), stats.Wilson(s.Correct, len(o.correct))
	return s
}
