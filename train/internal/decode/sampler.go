package decode

import (
	"cmp"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// Sampler draws tokens from softmax(logits/Temperature), cut to the likeliest tokens that together
// reach TopP (Holtzman et al., arXiv 1904.09751). The zero value is greedy.
type Sampler struct {
	Temperature, TopP float64

	ids     []int32   // scratch: the candidates for the nucleus
	weights []float64 // scratch: one per token
}

// draw returns draw n of a seed, or false if a logit is NaN or the greatest is infinite.
// Greedy decoding takes the first of equal logits.
func (s *Sampler) draw(logits []float32, seed, n uint64) (id int32, isFinite bool) {
	best := float32(math.Inf(-1))
	for i, l := range logits {
		if l <= best {
			continue
		}
		if id, best = int32(i), l; math.IsNaN(float64(l)) {
			return 0, false
		}
	}
	if isFinite = !math.IsInf(float64(best), 0); !isFinite || s.Temperature == 0 {
		return id, isFinite
	}
	s.weights = slices.Grow(s.weights[:0], len(logits))[:len(logits)]
	uniform := func(stream uint64) float64 { return float64(device.Random(seed, stream, n+1)>>11) / (1 << 53) }
	return s.fromNucleus(logits, best, uniform(0)), true
}

// fromNucleus maps u in [0,1) to a token of the nucleus. best is the greatest logit.
func (s *Sampler) fromNucleus(logits []float32, best float32, u float64) int32 {
	var sum float64
	for i, l := range logits {
		s.weights[i] = math.Exp(float64(l-best) / s.Temperature)
		sum += s.weights[i]
	}
	// Tokens below this have less than 1−TopP together, so that the others reach
	// TopP without them; most of a large vocabulary need not be sorted.
	least := (1 - s.TopP) * sum / float64(2*len(logits))
	s.ids = s.ids[:0]
	for i, w := range s.weights {
		if w >= least {
			s.ids = append(s.ids, int32(i))
		}
	}
	slices.SortFunc(s.ids, func(a, b int32) int {
		return cmp.Or(cmp.Compare(s.weights[b], s.weights[a]), cmp.Compare(a, b))
	})
	kept, mass := 0, 0.0
	for kept < len(s.ids) && (kept == 0 || mass < s.TopP*sum) {
		mass += s.weights[s.ids[kept]]
		kept++
	}
	u *= mass
	for _, id := range s.ids[:kept] {
		if u -= s.weights[id]; u < 0 {
			return id
		}
	}
	return s.ids[kept-1]
}
