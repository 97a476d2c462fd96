package decode

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

var nan, inf = float32(math.NaN()), float32(math.Inf(1))

func randomLogits(r *rand.Rand, n int, spread float64) []float32 {
	logits := make([]float32, n)
	for i := range logits {
		logits[i] = float32(r.NormFloat64() * spread)
	}
	return logits
}

// probabilities computes the distribution by its definition, with a sort of the whole vocabulary.
func probabilities(s Sampler, logits []float32) []float64 {
	order := make([]int, len(logits))
	p := make([]float64, len(logits))
	best := slices.Max(logits)
	var sum, mass float64
	for i, l := range logits {
		order[i], p[i] = i, math.Exp(float64(l-best)/s.Temperature)
		sum += p[i]
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(p[b], p[a]) })
	for k, id := range order {
		if k > 0 && mass >= s.TopP*sum {
			p[id] = 0
		}
		mass += p[id]
	}
	for i := range p {
		p[i] /= mass
	}
	return p
}

func TestSampledDistribution(t *testing.T) {
	logits := append(randomLogits(rand.New(rand.NewPCG(1, 2)), 20, 1.5), -inf, -1e30)
	logits[0] = -inf
	for _, c := range [][2]float64{{1, 1}, {0.5, 1}, {4, 1}, {1e-320, 1}, {1, 0.95}, {0.8, 0.6}, {1, 0}} {
		const draws = 50_000
		s, counts := Sampler{Temperature: c[0], TopP: c[1]}, make([]float64, len(logits))
		for n := range uint64(draws) {
			id, _ := s.draw(logits, n%100, n/100)
			counts[id]++
		}
		for id, p := range probabilities(s, logits) {
			if math.Abs(counts[id]-draws*p) > 4*math.Sqrt(draws*p*(1-p)) {
				t.Errorf("temperature and top-p %v: token %d was drawn %v times, want %.1f", c, id, counts[id], draws*p)
			}
		}
		if s.TopP == 1 && s.nucleus != nil {
			t.Error("top-p 1 searched for a nucleus")
		}
	}
}

// The same number must select the same token as a walk over the sorted vocabulary, so that seeded text is stable.
func TestNucleusMatchesFullSort(t *testing.T) {
	r, n := rand.New(rand.NewPCG(1, 2)), new(nucleus)
	for range 200 {
		logits := randomLogits(r, 2+r.IntN(1000), []float64{0.01, 1, 6, 40}[r.IntN(4)])
		logits[0], logits[len(logits)/2] = slices.Max(logits), logits[len(logits)-1] // ties
		s := Sampler{Temperature: 0.2 + r.Float64(), TopP: []float64{0, 0.3, 0.9, 0.95, 0.999}[r.IntN(5)]}
		p, order := probabilities(s, logits), make([]int, len(logits))
		for i := range order {
			order[i] = i
		}
		slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(p[b], p[a]) })
		for _, u := range []float64{0, r.Float64(), r.Float64(), r.Float64(), r.Float64(), 1 - 1e-9} {
			k := 0
			for left := u - p[order[0]]; left >= 0; left -= p[order[k]] {
				k++
			}
			if id := n.draw(logits, logits[0], s.Temperature, s.TopP, u); int(id) != order[k] {
				t.Fatalf("temperature %v, top-p %v: %v selects token %d, want %d", s.Temperature, s.TopP, u, id, order[k])
			}
		}
	}
}

func TestGreedyTakesFirstMaximum(t *testing.T) {
	if id, isFinite := new(Sampler).draw([]float32{-inf, -2, 3, 3, 1}, 0, 0); id != 2 || !isFinite {
		t.Errorf("got %d, %v; want 2, true", id, isFinite)
	}
}

func TestSamplerRejectsNonFiniteLogits(t *testing.T) {
	for _, logits := range [][]float32{{nan, 1}, {1, nan, 2}, {1, inf}, {-inf, -inf}} {
		if _, isFinite := (&Sampler{Temperature: 1, TopP: 1}).draw(logits, 0, 0); isFinite {
			t.Errorf("%v was accepted", logits)
		}
	}
}

func BenchmarkDraw(b *testing.B) {
	logits := randomLogits(rand.New(rand.NewPCG(1, 2)), 151936, 3)
	for _, s := range []Sampler{{}, {Temperature: 1, TopP: 1}, {Temperature: 0.8, TopP: 0.95}} {
		b.Run(fmt.Sprintf("temperature=%v,top-p=%v", s.Temperature, s.TopP), func(b *testing.B) {
			for b.Loop() {
				s.draw(logits, 1, 0)
			}
		})
	}
}
