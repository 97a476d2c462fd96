package rollout

import (
	"fmt"
	"math"
	"slices"
	"testing"
)

func TestRewardOmitsNone(t *testing.T) {
	none := math.NaN()
	if got := Reward([]float64{1, none, 3}, []float64{2, 5, -0.5}); got != 0.5 {
		t.Errorf("the weighted reward is %v, want 0.5", got)
	}
	if got := Reward([]float64{1, none, 3}, nil); got != 4 {
		t.Errorf("the unweighted reward is %v, want 4", got)
	}
	if got := Reward([]float64{none, none}, nil); !math.IsNaN(got) {
		t.Errorf("the reward without scores is %v, want NaN", got)
	}
}

func TestAdvantages(t *testing.T) {
	none := math.NaN()
	rewards := []float64{
		0, 1, 2,
		4, none, 0,
		0.2, 0.2, 0.2, // their sum divided by 3 is not 0.2
		none, 1.4, none,
		none, none, none,
	}
	batch := math.Sqrt(14.08/8) + 1e-4
	for scale, d := range map[string][2]float64{"none": {1, 1}, "group": {1.0001, math.Sqrt(8) + 1e-4}, "batch": {batch, batch}} {
		want := append([]float64{-1 / d[0], 0, 1 / d[0], 2 / d[1], 0, -2 / d[1]}, make([]float64, 9)...)
		got := Advantages(rewards, 3, scale)
		if !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) <= 1e-12*math.Abs(b) }) {
			t.Errorf("%s: got %v, want %v", scale, got, want)
		}
	}
}

func TestRewardsThatDifferByRoundingTie(t *testing.T) {
	group := []float64{Reward([]float64{0.1, 0.2}, nil), 0.3, math.NaN()}
	if _, std := MeanStd(group); std != 0 || !slices.Equal(Advantages(group, 3, "group"), []float64{0, 0, 0}) {
		t.Errorf("the deviation is %v, and the advantages are %v; want zeros", std, Advantages(group, 3, "group"))
	}
}

func TestMissingScoreNeverBeatsScoredCompletion(t *testing.T) {
	none := math.NaN()
	scores := [][]float64{
		{-1, none, 2, none, none, none, -1, none},
		{1, 1, 1, 1, 1, 1, 1, none},
	}
	for weight, want := range map[float64]string{1: "[0 0 3 1 1 1 0 NaN]", -2: "[3 1 -3 -3 1 1 3 NaN]"} {
		if got := fmt.Sprint(GroupRewards(scores, []float64{weight, 1}, 2)); got != want {
			t.Errorf("weight %v: got %s, want %s", weight, got, want)
		}
	}
}
