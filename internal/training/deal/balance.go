package deal

import (
	"cmp"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/packed"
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
	before := g.measure(l)
	high := before.lockstep - before.lockstep/minGain - 1
	if before.total > high*g.Ranks {
		return l
	}
	examples := slices.Concat(slices.Concat(l...)...)
	if len(examples)*g.Ranks*g.MicroBatches*g.Seqs > maxChoices {
		return l
	}
	sortDepthFirst(examples)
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
// longest example comes first, since the short examples at the end even out the ranks.
func sortDepthFirst(examples []packed.Example) {
	longest := map[int]int{} // by prefix
	for _, x := range examples {
		for _, p := range x.Prefixes {
			longest[p.ID] = max(longest[p.ID], x.Rows)
		}
	}
	subtree := func(x *packed.Example, level int) (rows, id int) {
		if level == len(x.Prefixes) {
			return x.Rows, -1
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
		total += x.Rows - sharedRows(examples[:i], &x)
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
}

func (p placement) betterThan(q placement) bool {
	return cmp.Or(p.added-q.added, p.growth-q.growth, p.rankRows-q.rankRows) < 0
}

// rankLoad counts one rank's rows.
type rankLoad struct {
	total         int
	bySeq, byPass []int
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
			pass := g.passOf(seq)
			for rank := range loads {
				own := &loads[rank]
				p := placement{rank: rank, seq: seq, added: x.Rows - sharedRows(l[rank][seq], &x), rankRows: own.total}
				p.growth = max(own.byPass[pass]+p.added-largest[pass], 0)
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
		own, pass := &loads[best.rank], g.passOf(best.seq)
		own.total += best.added
		own.bySeq[best.seq] += best.added
		own.byPass[pass] += best.added
		largest[pass] += best.growth
		lockstep += best.growth
	}
	return l
}
