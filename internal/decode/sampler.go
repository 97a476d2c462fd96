package decode

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/device"
)

// Sampler draws tokens from softmax(logits/Temperature), cut to the likeliest tokens that together
// reach TopP (Holtzman et al., arXiv 1904.09751). The zero value is greedy.
type Sampler struct {
	Temperature, TopP float64

	nucleus *nucleus  // scratch
	weights []float64 // scratch: one per token
}

// draw returns draw n of a seed, or false if a logit is NaN or the greatest is infinite.
// Greedy decoding takes the first of equal logits.
func (s *Sampler) draw(logits []float32, seed, n uint64) (id int32, isFinite bool) {
	id, isFinite = Argmax(logits)
	if !isFinite || !(s.Temperature > 0) {
		return id, isFinite
	}
	best := logits[id]
	uniform := func(stream uint64) float64 { return float64(device.Random(seed, stream, n+1)>>11) / (1 << 53) }
	if s.TopP >= 1 {
		return s.fromAll(logits, best, uniform), true
	}
	if s.nucleus == nil {
		s.nucleus = new(nucleus)
	}
	return s.nucleus.draw(logits, best, s.Temperature, s.TopP, uniform(0)), true
}

// Argmax returns the first of the greatest logits. isFinite is false if that is infinite, or if any logit is NaN.
func Argmax(logits []float32) (id int32, isFinite bool) {
	best := float32(math.Inf(-1))
	for i, l := range logits {
		if l <= best {
			continue
		}
		id = int32(i)
		best = l
		if math.IsNaN(float64(l)) {
			return 0, false
		}
	}
	return id, !math.IsInf(float64(best), 0)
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
	s.weights = slices.Grow(s.weights[:0], len(logits))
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
