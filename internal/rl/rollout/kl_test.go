package rollout

import (
	"math"
	"testing"
)

func TestKLTermOfAVeryUnlikelyToken(t *testing.T) {
	// The sampling policy, the reference and the policy give the token log-probabilities of -3, -2 and -loss.
	m := MicroBatch{Leaves: []Leaf{{Rows: []int{0}, LogProbs: []float32{-3}}}, Reference: []float32{2}}
	for loss, want := range map[float32]float64{2: 0, 2.5: math.E - 1.5*math.Exp(0.5), 4: math.E - 3/math.E, 1000: math.E} {
		if got, _ := m.SumKL([]float32{loss}, false, func(int) float64 { return 1 }); !(math.Abs(got-want) < 1e-12) {
			t.Errorf("loss %v: got %v, want %v", loss, got, want)
		}
	}
}
