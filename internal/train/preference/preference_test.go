package preference

import (
	"math"
	"testing"
)

func TestDerivativesMatchFiniteDifferences(t *testing.T) {
	const h = 1e-7
	params := Params{Beta: 0.7, Gamma: 0.4}
	for name, l := range losses {
		value := func(chosen, rejected float64) float64 {
			loss, _, _ := l.Pair(params, chosen, rejected)
			return loss
		}
		for _, scores := range [][2]float64{{-1, -2}, {-3, -0.01}, {-0.01, -9}} {
			c, r := scores[0], scores[1]
			_, dChosen, dRejected := l.Pair(params, c, r)
			wantChosen := (value(c+h, r) - value(c-h, r)) / (2 * h)
			wantRejected := (value(c, r+h) - value(c, r-h)) / (2 * h)
			if !(math.Hypot(dChosen-wantChosen, dRejected-wantRejected) < 1e-5) {
				t.Errorf("%s at %v: got %g and %g, want %g and %g", name, scores, dChosen, dRejected, wantChosen, wantRejected)
			}
		}
	}
}

func TestLossesAreFiniteUnlessAScoreIsNaN(t *testing.T) {
	for name, l := range losses {
		for _, scores := range [][2]float64{{0, 0}, {0, -1e4}, {-1e4, 0}, {1e-7, 1e-7}, {math.NaN(), -1}, {-1, math.NaN()}} {
			loss, dChosen, dRejected := l.Pair(Params{Beta: 2}, scores[0], scores[1])
			isFinite := math.Abs(loss)+math.Abs(dChosen)+math.Abs(dRejected) < math.MaxFloat32
			if isFinite == math.IsNaN(scores[0]+scores[1]) {
				t.Errorf("%s at %v: got the loss %g with the derivatives %g and %g", name, scores, loss, dChosen, dRejected)
			}
		}
	}
}
