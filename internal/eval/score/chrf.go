package score

import (
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/gofsdp/gofsdp/internal/base/parallel"
	"github.com/gofsdp/gofsdp/internal/record"
)

// chrF is the character n-gram F-score of Popović (2015). The parameters are sacreBLEU's defaults.
const (
	chrfOrder = 6
	chrfBeta  = 2
	// maxConstantReplies bounds the expected texts that are tried as a constant reply.
	maxConstantReplies = 16
)

// ngrams holds a text's sorted character n-grams of each order, without whitespace.
type ngrams [chrfOrder][]string

func newNgrams(text string) (g ngrams) {
	text = strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || 0x1c <= r && r <= 0x1f { // as Python's str.split
			return -1
		}
		return r
	}, text[:min(len(text), maxBytes)])
	var starts []int
	for i := range text {
		starts = append(starts, i)
	}
	starts = append(starts, len(text))
	for n := range g {
		for i := n + 1; i < len(starts); i++ {
			g[n] = append(g[n], text[starts[i-n-1]:starts[i]])
		}
		slices.Sort(g[n])
	}
	return g
}

// overlap counts the items of expected answers, of replies, and of both.
type overlap struct{ expected, got, common int }

// newOverlap compares two sorted multisets.
func newOverlap(want, got []string) overlap {
	o := overlap{expected: len(want), got: len(got)}
	for len(want) > 0 && len(got) > 0 {
		switch order := strings.Compare(want[0], got[0]); {
		case order < 0:
			want = want[1:]
		case order > 0:
			got = got[1:]
		default:
			want = want[1:]
			got = got[1:]
			o.common = o.common + 1
		}
	}
	return o
}

// add returns o + sign*p.
func (o overlap) add(sign int, p overlap) overlap {
	return overlap{o.expected + sign*p.expected, o.got + sign*p.got, o.common + sign*p.common}
}

// chrfCounts has an overlap for each order of n-grams.
type chrfCounts [chrfOrder]overlap

func newChrfCounts(want, got ngrams) (c chrfCounts) {
	for n := range c {
		if len(want[n]) > 0 { // sacreBLEU skips an order that the reference is too short for
			c[n] = newOverlap(want[n], got[n])
		}
	}
	return c
}

// bestChrfCounts compares a reply with the reference that gives it the highest score, as sacreBLEU does.
func bestChrfCounts(references []ngrams, got ngrams) (best chrfCounts) {
	for i, reference := range references {
		if c := newChrfCounts(reference, got); i == 0 || c.score() > best.score() {
			best = c
		}
	}
	return best
}

func ngramsOfAll(texts []string) (all []ngrams) {
	for _, text := range texts {
		all = append(all, newNgrams(text))
	}
	return all
}

func (c chrfCounts) add(sign int, d chrfCounts) chrfCounts {
	for n := range c {
		c[n] = c[n].add(sign, d[n])
	}
	return c
}

// score returns chrF, from 0 to 100.
func (c chrfCounts) score() float64 {
	var precision, recall, orders float64
	for _, o := range c {
		if o.expected > 0 && o.got > 0 {
			precision = precision + ratio(o.common, o.got)
			recall = recall + ratio(o.common, o.expected)
			orders = orders + 1
		}
	}
	if precision == 0 {
		return 0
	}
	const weight = chrfBeta * chrfBeta
	return 100 * (1 + weight) * precision * recall / (weight*precision + recall) / orders
}

// ratio returns 0 for an empty denominator.
func ratio(a, b int) float64 { return float64(a) / float64(max(b, 1)) }

// CompareTexts returns the corpus-level chrF of the examples that have references, or
// nil if there are none. influence[i] is how much the score falls without example i.
func CompareTexts(want [][]string, got []string) (_ *record.TextScore, influence []float64) {
	var scored []int
	var replies []string
	for i := range want {
		if len(want[i]) > 0 {
			scored, replies = append(scored, i), append(replies, got[i])
		}
	}
	if scored == nil {
		return nil, nil
	}
	// The constant replies are some of the expected texts, and the model's own if it repeats one.
	// An expected text is not scored on its own row, which would dominate a small task.
	type constant struct {
		ngrams
		row   int
		total chrfCounts
	}
	constants := make([]constant, min(len(scored), maxConstantReplies))
	for k := range constants {
		row := scored[k*len(scored)/len(constants)]
		constants[k] = constant{ngrams: newNgrams(want[row][0]), row: row}
	}
	if reply, count := MostFrequent(replies); count > 1 {
		constants = append(constants, constant{ngrams: newNgrams(reply), row: -1})
	}
	var total, mismatched chrfCounts
	counts := make([]chrfCounts, len(want))
	var mu sync.Mutex // the totals are integers, so their order does not matter
	addTo := func(sum *chrfCounts, c chrfCounts) {
		mu.Lock()
		defer mu.Unlock()
		*sum = sum.add(1, c)
	}
	parallel.For(0, len(scored), func(n int) {
		i := scored[n]
		references := ngramsOfAll(want[i])
		counts[i] = bestChrfCounts(references, newNgrams(got[i]))
		addTo(&total, counts[i])
		distant := replies[(n+len(replies)/2)%len(replies)] // neighboring rows often share a topic
		addTo(&mismatched, bestChrfCounts(references, newNgrams(distant)))
		for k := range constants {
			if c := &constants[k]; c.row != i {
				addTo(&c.total, bestChrfCounts(references, c.ngrams))
			}
		}
	})
	s := &record.TextScore{Examples: len(scored), ChrF: total.score(), Mismatched: mismatched.score()}
	for _, c := range constants {
		s.Baseline = max(s.Baseline, c.total.score())
	}
	influence = make([]float64, len(want))
	for _, i := range scored {
		influence[i] = s.ChrF - total.add(-1, counts[i]).score()
	}
	return s, influence
}
