package task

import (
	"math"

	"github.com/gofsdp/gofsdp/internal/base/stats"
	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

// pairedChange compares two outcomes on the same examples. The Agresti-Min
// interval is Wald's after adding half an example to each cell of the 2×2 table,
// so it keeps a width when few examples change.
func pairedChange(before, after []bool) *record.TaskChange {
	c := &record.TaskChange{}
	for i := range after {
		switch {
		case after[i] && !before[i]:
			c.Improved++
		case before[i] && !after[i]:
			c.Regressed++
		}
	}
	net, n := float64(c.Improved-c.Regressed), float64(len(after)+2)
	half := stats.Z95 * math.Sqrt(float64(c.Improved+c.Regressed+1)-net*net/n) / n
	c.Difference = net / float64(len(after))
	c.Interval = [2]float64{max(net/n-half, -1), min(net/n+half, 1)}
	return c
}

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
