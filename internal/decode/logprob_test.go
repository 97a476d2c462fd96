package decode

import (
	"math"
	"math/rand/v2"
	"testing"
)

func referenceLogProb(logits []float32, id int32) float64 {
	var sum float64
	for _, logit := range logits {
		sum += math.Exp(float64(logit))
	}
	return float64(logits[id]) - math.Log(sum)
}

func normalLogits(n int, std float64) []float32 {
	random := rand.New(rand.NewPCG(1, 2))
	logits := make([]float32, n)
	for i := range logits {
		logits[i] = float32(std * random.NormFloat64())
	}
	return logits
}

func TestLogProbMatchesSoftmax(t *testing.T) {
	for _, std := range []float64{0, 3, 30} {
		logits := append(normalLogits(5000, std), float32(math.Inf(-1)))
		if got, want := LogProb(logits, 7), referenceLogProb(logits, 7); !(math.Abs(got-want) < 5e-5) {
			t.Errorf("standard deviation %v: got %v, want %v", std, got, want)
		}
	}
}

func TestReplyLogProbIsAtTemperatureOne(t *testing.T) {
	for _, s := range []Sampler{{}, {Temperature: 1, TopP: 1}, {Temperature: 3, TopP: 1}, {Temperature: 0.7, TopP: 0.9}} {
		for _, onDevice := range []bool{false, true} {
			g := testGenerator(t, s, 3, onDevice, false)
			g.SumLogProb = true
			replies := runGroup(t, g, 12, 4)
			want := make([]float64, len(replies))
			forced := testGenerator(t, Sampler{}, 1, false, false)
			forced.Choose = func(q Request, r *Reply, logits []float32) int32 {
				id := replies[q.Seed].IDs[len(r.IDs)]
				want[q.Seed] += referenceLogProb(logits, id)
				return id
			}
			runGroup(t, forced, len(replies), 4)
			for i, r := range replies {
				if !(math.Abs(r.LogProb-want[i]) < 5e-5) {
					t.Errorf("%+v, on device = %v: got %+v, want a LogProb of %v", s, onDevice, r, want[i])
				}
			}
		}
	}
}

func BenchmarkLogProb(b *testing.B) {
	logits := normalLogits(151936, 3)
	for b.Loop() {
		LogProb(logits, 0)
	}
}
