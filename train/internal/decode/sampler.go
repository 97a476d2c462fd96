package decode

import (
	"cmp"
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/numformat/floats"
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
	if isFinite = !math.IsInf(float64(best), 0); !isFinite || !(s.Temperature > 0) {
		return id, isFinite
	}
	s.weights = slices.Grow(s.weights[:0], len(logits))[:len(logits)]
	uniform := func(stream uint64) float64 { return float64(device.Random(seed, stream, n+1)>>11) / (1 << 53) }
	if s.TopP >= 1 {
		return s.fromAll(logits, best, uniform), true
	}
	return s.fromNucleus(logits, best, uniform(0)), true
}

// maxHalvings keeps a token's upper bound in fromAll a normal float64.
const maxHalvings = 1000

// fromAll draws from the whole vocabulary by rejection sampling, which is exact and needs neither
// a sort nor an exponential per token. A token of weight 2^−x is proposed with weight 2^−⌊x⌋,
// and accepted with the ratio of the two, so a draw takes fewer than two proposals on average.
func (s *Sampler) fromAll(logits []float32, best float32, uniform func(stream uint64) float64) int32 {
	scale := min(math.Log2E/s.Temperature, math.MaxFloat64)
	halvings := func(l float32) (x float64, floor int64) {
		if x = float64(best-l) * scale; x < maxHalvings {
			return x, int64(x)
		}
		return x, maxHalvings
	}
	cumulative, sum := s.weights[:len(logits)], 0.0
	for i, l := range logits {
		_, floor := halvings(l)
		sum += math.Float64frombits(uint64(1023-floor) << 52) // 2^−floor
		cumulative[i] = sum
	}
	for stream := uint64(0); ; stream += 2 {
		id, _ := slices.BinarySearch(cumulative, uniform(stream)*sum)
		if x, floor := halvings(logits[id]); uniform(stream+1) < math.Exp2(float64(floor)-x) {
			return int32(id)
		}
	}
}

// fromNucleus maps u in [0,1) to a token of the nucleus. best is the greatest logit.
func (s *Sampler) fromNucleus(logits []float32, best float32, u float64) int32 {
	floats.InPieces(len(logits), func(begin, end int) { // on one core, a large batch would keep a GPU waiting
		for i := begin; i < end; i++ {
			s.weights[i] = math.Exp(float64(logits[i]-best) / s.Temperature)
		}
	})
	var sum float64
	for _, w := range s.weights {
		sum += w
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
