package device

import (
	"math"
	"slices"

	"github.com/gofsdp/gofsdp/internal/base/rowtree"
)

// What the recurrent operations, CausalConv and DeltaRule, have in common.

func checkLinks(c *checker, links Tensor, seqs, seqLen int) {
	c.positive("Seqs", seqs)
	c.positive("SeqLen", seqLen)
	c.tensor("Links", links, false, seqs*seqLen*rowtree.Columns, I32)
}

// loadParents returns each row's parent, counted through all sequences, or −1.
func loadParents(op Op, links Tensor, seqLen, depth int) []int {
	all := links.I32()
	if i, low, high := rowtree.Invalid(all, seqLen, depth); i >= 0 {
		panic(&IndexError{Name(op), "Links", i, all[i], low, high})
	}
	parents := make([]int, len(all)/rowtree.Columns)
	for t := range parents {
		if parents[t] = int(all[t*rowtree.Columns+rowtree.Parent]); parents[t] >= 0 {
			parents[t] += t - t%seqLen
		}
	}
	return parents
}

func checkSlots(c *checker, cached, slot, draft Tensor, rows, slots, cacheLen int) {
	c.positive("Rows", rows)
	c.positive("Slots", slots)
	c.positive("CacheLen", cacheLen)
	c.tensor("Cached", cached, false, rows, I32)
	c.tensor("Slot", slot, false, rows, I32)
	c.tensor("Draft", draft, true, rows, I32)
}

// eachDecoded visits the rows of a decoding operation that are not padding, in order, with their
// slot's part of states. It clears the state of a sequence that starts. Draft rows get a copy.
func eachDecoded(op Op, cached, slot, draft Tensor, slots, cacheLen int, states []float64, visit func(t int, state []float64)) {
	size := len(states) / slots
	var state []float64
	for t, position := range cached.I32() {
		mustIndex(op, "Cached", t, position, 0, math.MaxInt32)
		mustIndex(op, "Slot", t, slot.I32()[t], 0, int32(slots-1))
		if int(position) >= cacheLen {
			continue
		}
		if draft.Absent() || draft.I32()[t] == 0 {
			state = states[int(slot.I32()[t])*size:][:size]
		} else {
			state = slices.Clone(state)
		}
		if position == 0 {
			clear(state)
		}
		visit(t, state)
	}
}
