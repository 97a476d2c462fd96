package balance

import (
	"cmp"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data/packed"
)

const (
	// A layout is replaced only by one that saves more than 1/minGain of its rows.
	minGain = 64
	// bisections is the number of limits that Balance tries after the first.
	bisections = 6
	// maxChoices bounds examples × sequences, and so the time of Balance. A larger step keeps its layout.
	maxChoices = 1 << 22
)

// Balance returns a faster layout of the same examples, or l if it finds none. It does not modify l.
//
// The result is no slower whether the ranks synchronize after each pass or once per step, so strategies
// with equal grids get equal layouts. Balance bisects a limit on load.lockstep, and fills the grid greedily for each limit.
func (g Grid) Balance(l Layout) Layout {
	if g.Ranks == 1 {
		return l
	}
	if g.ImageCost > 0 { // with small images beside long texts, dealing by rows alone can do better
		rowsOnly := g
		rowsOnly.ImageCost = 0
		if byRows := rowsOnly.Balance(l); g.measure(byRows).isWithin(g.measure(l)) {
			l = byRows
		}
	}
	before := g.measure(l)
	high := before.lockstep - before.lockstep/minGain - 1
	if before.total > high*g.Ranks {
		return l
	}
	examples := slices.Concat(slices.Concat(l...)...)
	if len(examples)*g.Ranks*g.MicroBatches*g.Seqs > maxChoices {
		return l
	}
	g.sortDepthFirst(examples)
	low := g.lowerBound(examples)
	limit := high
	for try := 0; try <= bisections && low <= high; try++ {
		if dealt := g.fill(examples, limit); dealt == nil {
			low = limit + 1
		} else {
			after := g.measure(dealt)
			high = after.lockstep - 1
			if after.busiest <= before.busiest {
				l = dealt
			}
		}
		limit = (low + high) / 2
	}
	return l
}

// sortDepthFirst makes the examples of each prefix adjacent. Among the subtrees of a prefix, the one with the
// longest example comes first, since the short examples at the end even out the ranks. Images come before
// all text, which cannot even out the vision encoder's work.
func (g Grid) sortDepthFirst(examples []packed.Example) {
	size := func(x *packed.Example) int { return g.encoding(x, 0)*g.SeqLen + x.Rows }
	longest := map[int]int{} // by prefix
	for _, x := range examples {
		for _, p := range x.Prefixes {
			longest[p.ID] = max(longest[p.ID], size(&x))
		}
	}
	subtree := func(x *packed.Example, level int) (rows, id int) {
		if level == len(x.Prefixes) {
			return size(x), -1
		}
		return longest[x.Prefixes[level].ID], x.Prefixes[level].ID
	}
	slices.SortStableFunc(examples, func(a, b packed.Example) int {
		level, _ := packed.CommonPrefixes(&a, &b)
		rowsA, idA := subtree(&a, level)
		rowsB, idB := subtree(&b, level)
		return cmp.Or(rowsB-rowsA, idA-idB)
	})
}

// lowerBound returns the rows that the busiest rank has at least. The examples are in depth-first order.
func (g Grid) lowerBound(examples []packed.Example) int {
	total, longest := 0, 0
	for i, x := range examples {
		shared := sharedRows(examples[:i], &x)
		total += x.Rows - shared + g.encoding(&x, shared)
		longest = max(longest, x.Rows)
	}
	return max(total/g.Ranks, longest)
}

// sharedRows returns the rows that x shares if it is appended to s.
func sharedRows(s packed.Sequence, x *packed.Example) (rows int) {
	if len(s) > 0 {
		_, rows = packed.CommonPrefixes(&s[len(s)-1], x)
	}
	return rows
}

// placement is a sequence that has capacity for an example.
type placement struct {
	rank, seq int
	added     int // rows, without the prefix that the sequence has already
	growth    int // of load.lockstep
	rankRows  int // before the example

	encoding      int // see Grid.encoding; the other two are 0 if this is
	encoderGrowth int // the part of growth in the vision encoder's pass
	rankEncoding  int // before the example
}

func (p placement) betterThan(q placement) bool {
	return cmp.Or(p.encoding-q.encoding, p.encoderGrowth-q.encoderGrowth, p.rankEncoding-q.rankEncoding,
		p.added-q.added, p.growth-q.growth, p.rankRows-q.rankRows) < 0
}

// rankLoad counts one rank's rows.
type rankLoad struct {
	total         int
	encoding      int // of total
	bySeq, byPass []int
}

// add counts rows in a pass, and updates the largest rank's rows by pass.
func (r *rankLoad) add(pass, rows int, largest []int) {
	r.total += rows
	r.byPass[pass] += rows
	largest[pass] = max(largest[pass], r.byPass[pass])
}

// fill gives each example in turn its best placement that keeps load.lockstep within limit. It returns nil if one has none.
func (g Grid) fill(examples []packed.Example, limit int) Layout {
	l := g.Empty()
	loads := make([]rankLoad, g.Ranks)
	for rank := range loads {
		loads[rank] = rankLoad{bySeq: make([]int, len(l[rank])), byPass: make([]int, g.passes())}
	}
	largest := make([]int, g.passes())
	lockstep := 0
	for _, x := range examples {
		best := placement{rank: -1}
		for seq := range l[0] {
			pass, encoderPass := g.passOf(seq), g.encoderPassOf(seq)
			for rank := range loads {
				own := &loads[rank]
				p := placement{rank: rank, seq: seq, added: x.Rows - sharedRows(l[rank][seq], &x), rankRows: own.total}
				if p.encoding = g.encoding(&x, x.Rows-p.added); p.encoding > 0 {
					p.encoderGrowth = max(own.byPass[encoderPass]+p.encoding-largest[encoderPass], 0)
					p.rankEncoding = own.encoding
				}
				p.growth = max(own.byPass[pass]+p.added-largest[pass], 0) + p.encoderGrowth
				fits := own.bySeq[seq]+p.added <= g.SeqLen && lockstep+p.growth <= limit
				if fits && (best.rank < 0 || p.betterThan(best)) {
					best = p
				}
			}
		}
		if best.rank < 0 {
			return nil
		}
		x.Shared = x.Rows - best.added
		l[best.rank][best.seq] = append(l[best.rank][best.seq], x)
		own := &loads[best.rank]
		own.encoding += best.encoding
		own.bySeq[best.seq] += best.added
		own.add(g.passOf(best.seq), best.added, largest)
		own.add(g.encoderPassOf(best.seq), best.encoding, largest)
		lockstep += best.growth
	}
	return l
}
