// Package pairwise selects cases for tests with many parameters: either a small set
// that covers every pair of values, or all combinations.
package pairwise

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
)

// Factor is one thing in which cases of type T differ.
type Factor[T any] []Value[T]

// Value is a choice of a factor: its name in messages, and what it does to a
// case.
type Value[T any] struct {
	Name string
	Set  func(*T)
}

// Of returns the factor of a name with the listed values, which set puts into a
// case.
func Of[T, V any](name string, set func(*T, V), values ...V) Factor[T] {
	f := make(Factor[T], len(values))
	for i, v := range values {
		f[i] = Value[T]{fmt.Sprintf("%s %v", name, v), func(c *T) { set(c, v) }}
	}
	return f
}

// Case is one choice of each factor.
type Case[T any] struct {
	Name string // its values', in the order of factors
	It   T
}

// Product returns all cases that are valid; nil takes all. The last factor
// changes fastest. The factors may have 64 values in all.
func Product[T any](factors []Factor[T], valid func(T) bool) (all []Case[T]) {
	for _, c := range choices(factors, valid) {
		all = append(all, build(factors, c))
	}
	return all
}

// Cover returns valid cases in which every two values meet that meet in any
// valid case, by taking again and again the case with the most pairs that are
// new. Of equal ones the seed decides. The factors may have 64 values in all.
func Cover[T any](factors []Factor[T], valid func(T) bool, seed uint64) (cover []Case[T]) {
	all := choices(factors, valid)
	r := rand.New(rand.NewPCG(seed, 0))
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	var missing pairSet
	for _, c := range all {
		missing.add(c)
	}
	// A case's count of new pairs can only fall, so its last count is an upper bound.
	last := make([]int, len(all))
	for i, c := range all {
		last[i] = missing.count(c)
	}
	for missing != (pairSet{}) {
		best, most := 0, 0
		for i, c := range all {
			if last[i] <= most {
				continue
			}
			if last[i] = missing.count(c); last[i] > most {
				best, most = i, last[i]
			}
		}
		missing.remove(all[best])
		cover = append(cover, build(factors, all[best]))
	}
	return cover
}

// choice is a case as a bit set. It has a bit for each value, in the order of the factors.
type choice uint64

const maxValues = 64

// first returns the index of the lowest value in c.
func (c choice) first() int { return bits.TrailingZeros64(uint64(c)) }

// rest returns c without its lowest value.
func (c choice) rest() choice { return c & (c - 1) }

// choices lists the valid cases.
func choices[T any](factors []Factor[T], valid func(T) bool) (all []choice) {
	values := slices.Concat(factors...)
	if len(values) > maxValues {
		panic(fmt.Sprintf("pairwise: the factors have %d values, and the limit is %d", len(values), maxValues))
	}
	var it, zero T // one variable for all cases, because it escapes to the heap
	var extend func(c choice, offset int, remaining []Factor[T])
	extend = func(c choice, offset int, remaining []Factor[T]) {
		if len(remaining) > 0 {
			for i := range remaining[0] {
				extend(c|1<<(offset+i), offset+len(remaining[0]), remaining[1:])
			}
			return
		}
		it = zero
		set(&it, values, c)
		if valid == nil || valid(it) {
			all = append(all, c)
		}
	}
	extend(0, 0, factors)
	return all
}

func set[T any](it *T, values []Value[T], c choice) {
	for ; c != 0; c = c.rest() {
		values[c.first()].Set(it)
	}
}

func build[T any](factors []Factor[T], c choice) (built Case[T]) {
	values := slices.Concat(factors...)
	set(&built.It, values, c)
	var names []string
	for ; c != 0; c = c.rest() {
		names = append(names, values[c.first()].Name)
	}
	built.Name = strings.Join(names, ", ")
	return built
}

// pairSet is a set of pairs of values. Element i has the later values that form a pair with value i.
type pairSet [maxValues]choice

func (p *pairSet) add(c choice) {
	for ; c != 0; c = c.rest() {
		p[c.first()] |= c.rest()
	}
}

func (p *pairSet) remove(c choice) {
	for ; c != 0; c = c.rest() {
		p[c.first()] &^= c.rest()
	}
}

// count returns how many of a case's pairs are in p.
func (p *pairSet) count(c choice) (n int) {
	for ; c != 0; c = c.rest() {
		n += bits.OnesCount64(uint64(p[c.first()] & c))
	}
	return n
}
