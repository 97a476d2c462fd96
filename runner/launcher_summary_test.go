package runner

import (
	"testing"

	"github.com/gofsdp/gofsdp/internal/eval/score"
	"github.com/gofsdp/gofsdp/internal/record"
)

func TestMainScorePrefersTheMostDirectMeasure(t *testing.T) {
	var run record.Run
	check := func(want string) {
		t.Helper()
		if got := mainScore(&run); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	reward := func(mean float64) *record.HeldOutReward {
		return &record.HeldOutReward{Prompts: 20, Metrics: record.Metrics{"reward": mean}}
	}
	check("")
	run.Figures.HeldOutLoss = record.Known(0.25)
	check("loss of 0.2500 on the held-out data")
	run.Figures.HeldOutRewardAccuracy = record.Known(0.75)
	check("reward accuracy of 75.0% on the held-out pairs")
	run.GRPO = record.GRPO{Before: reward(0.1), After: reward(0.7), Exported: reward(0.6)}
	check("mean reward of 0.6000 on 20 held-out prompts, from 0.1000 at step 0")
	run.Task = &record.Task{Examples: 55, Score: record.TaskScore{Accuracy: 0.8}, Before: &record.TaskScore{}}
	check("accuracy of 80.0% on 55 examples, from 0.0% before training")
	run.Task.Graded = &record.GradedScore{Metric: score.ChrF, Value: 41.5, Before: new(20.0)}
	check("chrF of 41.5 on 55 examples, from 20.0 before training")
}
