package stepsize

import "testing"

func TestPatienceOnlyWhereItSavesTime(t *testing.T) {
	for _, c := range []struct{ stepsPerEpoch, epochs, want int }{{10, 3, 0}, {100, 3, 2}, {100, 1, 0}, {10_000, 1, 0}, {10_000, 3, 20}} {
		steps := c.stepsPerEpoch * c.epochs
		if got := Patience(steps, c.stepsPerEpoch, EvalEvery(steps)); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
