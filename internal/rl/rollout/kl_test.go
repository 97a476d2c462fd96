package rollout

import (
	"math"
	"testing"
)

func TestKLTermOfAVeryUnlikelyToken(t *testing.T) {
	// The sampling policy, the reference and the policy give the token log-probabilities of -3, -2 and -loss.
	m := MicroBatch{Leaves: []Leaf{{Rows: []int{0}, LogProbs: []float32{-3}}}, Reference: []float32{2}}
	for loss, want := range map[float32]float64{2: 0, 2.5: math.E - 1.5*math.Exp(0.5), 4: math.E - 3/math.E, 1000: math.E} {
		if got, _ := m.SumKL(RatioK3, []float32{loss}, false, func(int) float64 { return 1 }); !(math.Abs(got-want) < 1e-12) {
			t.Errorf("loss %v: got %v, want %v", loss, got, want)
		}
	}
}

// The values and the derivatives are those of verl 0.10's kl_penalty_forward with low_var_kl, under PyTorch's autograd.
func TestClampedKLTermMatchesVerl(t *testing.T) {
	m := MicroBatch{Leaves: []Leaf{{Rows: []int{0}, LogProbs: []float32{-3}, KL: 1}}, Reference: []float32{12}}
	for _, c := range []struct{ loss, value, derivative float64 }{
		{0.5, 10, 0},
		{12, 0, 0},
		{14.5, 8.682494, 11.182494},
		{14.75, 10, 0},
		{40, 10, 0},
		{0.25, 10, 0},
		{11.5, 0.10653066, -0.39346934},
	} {
		losses, weights := []float32{float32(c.loss)}, []float32{0}
		m.AddKL(ClampedK3, losses, false, weights)
		value, _ := m.SumKL(ClampedK3, losses, false, func(int) float64 { return 1 })
		if !(math.Abs(value-c.value) < 1e-6 && math.Abs(float64(weights[0])-c.derivative) < 1e-5) {
			t.Errorf("got %v and the derivative %v, want %+v", value, weights[0], c)
		}
	}
}
