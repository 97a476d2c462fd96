package opcheck

import (
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/base/rowtree"
)

// Links returns the links of the forests that attention's Start and End describe, and the slots
// that they use. end may be absent.
func (m Memory) Links(start, end device.Tensor, seqLen int) (links device.Tensor, depth int) {
	links = m.Blank(device.I32, int(start.Len)*rowtree.Columns)
	for first := 0; first < int(start.Len); first += seqLen {
		var ends []int32
		if !end.Absent() {
			ends = end.I32()[first:]
		}
		depth = max(depth, rowtree.Link(links.I32()[first*rowtree.Columns:], start.I32()[first:][:seqLen], ends))
	}
	return links, depth
}

// forest is the rows of a recurrent operation.
type forest struct {
	seqs, seqLen, depth int
	links               device.Tensor
}

// documents returns packed documents without branches.
func (g generator) documents() forest {
	f := forest{seqs: g.size(g.between(1, 2), 1), seqLen: g.size(g.oneOf(1, g.between(2, 70), g.between(65, 140)), smallSeqLen)}
	f.links, f.depth = g.Links(g.Starts(f.seqs, f.seqLen), device.Tensor{}, f.seqLen)
	return f
}

// trees returns prefix trees.
func (g generator) trees() forest {
	f := forest{seqs: g.size(g.between(1, 2), 1), seqLen: g.size(g.oneOf(g.between(8, 70), g.between(65, 140)), smallSeqLen)}
	start, end := g.Trees(f.seqs, f.seqLen)
	if g.small {
		start, end = g.Ints(f.seqLen, func(int) int { return 0 }), g.Ints(f.seqLen, SharedPrefix(f.seqLen, 20, 19))
	}
	f.links, f.depth = g.Links(start, end, f.seqLen)
	return f
}

// raggedBatch is the rows of a recurrent decoding operation.
type raggedBatch struct {
	rows, slots, cacheLen int
	cached, slot, draft   device.Tensor
}

// raggedBatch returns runs of rows that start or continue sequences, then padding. One slot is unused.
func (g generator) raggedBatch() raggedBatch {
	b := raggedBatch{slots: g.size(g.between(2, 4), 3), cacheLen: 100}
	var cached, slot []int
	for i, s := range g.rng.Perm(b.slots)[1:] {
		first := g.size(g.oneOf(0, g.between(1, 30)), 5*i)
		for position := range g.size(g.oneOf(1, 1, g.between(2, 5), g.between(6, 70)), 1+4*i) {
			cached, slot = append(cached, first+position), append(slot, s)
		}
	}
	for range g.size(g.between(0, 2), 1) {
		cached, slot = append(cached, b.cacheLen), append(slot, g.oneOf(0, slot[len(slot)-1]))
	}
	b.rows = len(cached)
	b.cached, b.slot = g.Ints(b.rows, func(t int) int { return cached[t] }), g.Ints(b.rows, func(t int) int { return slot[t] })
	if g.size(b.rows%3, 0, 1) != 0 { // the other cases have no drafts
		b.draft = g.Ints(b.rows, func(t int) int {
			if kept := 1 + slot[t]; cached[t] < b.cacheLen && t >= kept && slot[t-kept] == slot[t] {
				return 1
			}
			return 0
		})
	}
	return b
}
