// Package splitmix draws the split and the orders of a dataset.
package splitmix

import "math/bits"

// The random numbers of this package are functions of (seed, use, x) and of
// nothing else. The generator is SplitMix64 (Steele, Lea and Flood, "Fast
// splittable pseudorandom number generators", OOPSLA 2014) with the constants of
// Vigna's public-domain version. Orders of documents and packs follow from it,
// so a change here changes every run: a test pins its output.

// Golden is 2^64 divided by the golden ratio, made odd: the increment of
// SplitMix64.
const Golden = 0x9E3779B97F4A7C15

// Use separates random numbers that serve different ends.
type Use uint64

// The uses.
const (
	Holdout   Use = 1 // which documents are held out
	Documents Use = 2 // the order of documents in an epoch
	Packs     Use = 3 // the order of packs in an epoch
	Tokens    Use = 4 // the ids of random data
	TreePlan  Use = 5 // the order in which prefix trees are planned
	Sample    Use = 6 // the rows of a source with a limit
)

// Mix is the output function of SplitMix64: a bijection of 64 bits.
func Mix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xBF58476D1CE4E5B9
	z = (z ^ z>>27) * 0x94D049BB133111EB
	return z ^ z>>31
}

// key folds seed, use and x into one state:
// Mix(Mix(Mix(seed + Golden) ^ use) + Golden ^ x).
func key(seed uint64, u Use, x uint64) uint64 {
	return Mix((Mix(Mix(seed+Golden)^uint64(u)) + Golden) ^ x)
}

// Rand is a SplitMix64 generator.
type Rand struct{ state uint64 }

// New returns the generator of a seed, a use and a number.
func New(seed uint64, u Use, x uint64) Rand { return Rand{key(seed, u, x)} }

func (r *Rand) next() uint64 {
	r.state += Golden
	return Mix(r.state)
}

// Below returns a uniform number in [0, n), n > 0, by Lemire's multiplication
// with rejection ("Fast random integer generation in an interval", 2019).
func (r *Rand) Below(n uint64) uint64 {
	hi, lo := bits.Mul64(r.next(), n)
	if lo < n {
		for threshold := -n % n; lo < threshold; {
			hi, lo = bits.Mul64(r.next(), n)
		}
	}
	return hi
}

// Shuffle puts order into a random order (Fisher and Yates, from the end).
func Shuffle[T any](r *Rand, order []T) {
	for i := len(order) - 1; i > 0; i-- {
		j := r.Below(uint64(i) + 1)
		order[i], order[j] = order[j], order[i]
	}
}

// Shuffled shuffles order in place with a new generator, and returns it.
func Shuffled[T any](order []T, seed uint64, u Use, x uint64) []T {
	Shuffle(new(New(seed, u, x)), order)
	return order
}

// Identity returns 0, 1, ..., n-1.
func Identity(n int) []int32 {
	order := make([]int32, n)
	for i := range order {
		order[i] = int32(i)
	}
	return order
}

// Unit maps a seed, a use and a number to [0, 1) with 53 bits.
func Unit(seed uint64, u Use, x uint64) float64 { return float64(key(seed, u, x)>>11) / (1 << 53) }

// Vary returns another seed for each variant. Variant 0 is seed itself.
func Vary(seed, variant uint64) uint64 { return seed ^ Mix(variant) ^ Mix(0) }
