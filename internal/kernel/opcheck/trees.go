package opcheck

import "github.com/gofsdp/gofsdp/device"

// Trees returns attention's Start and End for sequences of random prefix trees in
// depth-first order. They range from single rows and plain documents to long prefixes
// with several levels of branches.
func (m Memory) Trees(seqs, seqLen int) (start, end device.Tensor) {
	start, end = m.Blank(device.I32, seqs*seqLen), m.Blank(device.I32, seqs*seqLen)
	for s := range seqs {
		starts, ends := start.I32()[s*seqLen:][:seqLen], end.I32()[s*seqLen:][:seqLen]
		for root := 0; root < seqLen; {
			next := min(seqLen, root+1+m.rng.IntN(2*seqLen))
			for i := root; i < next; i++ {
				starts[i] = int32(root)
			}
			m.subtree(ends, root, next)
			root = next
		}
	}
	return start, end
}

// subtree sets End of rows [from, to): a chain of rows, then the subtrees that share it.
func (m Memory) subtree(ends []int32, from, to int) {
	size := to - from
	branches := from + 1 + m.rng.IntN(size)
	if size > 32 {
		branches = from + 1 + m.rng.IntN(size/2)
	}
	for i := from; i < branches; i++ {
		ends[i] = int32(to)
	}
	longest := 1 + m.rng.IntN(size)
	for i := branches; i < to; {
		next := min(to, i+1+m.rng.IntN(longest))
		m.subtree(ends, i, next)
		i = next
	}
}

// SharedPrefix returns End of row i in a sequence that has one prefix, followed by leaves of equal length.
func SharedPrefix(seqLen, prefix, leaf int) func(i int) int {
	return func(i int) int {
		if i < prefix {
			return seqLen
		}
		return min(seqLen, i+leaf-(i-prefix)%leaf)
	}
}

func (g generator) attendTree() *device.Attention {
	if g.small {
		o := g.smallAttention()
		o.Start, o.End = g.Ints(o.SeqLen, func(int) int { return 0 }), g.Ints(o.SeqLen, SharedPrefix(o.SeqLen, 20, 19))
		return o
	}
	o := &device.Attention{Seqs: g.between(1, 2), SeqLen: g.oneOf(g.between(2, 70), g.between(2, 70), g.between(129, 200))}
	o.KVHeads = g.between(1, 2)
	o.Heads, o.HeadSize = o.KVHeads*g.between(1, 3), g.oneOf(6, 64, 64, 128)
	o = g.withOperands(o)
	o.Start, o.End = g.Trees(o.Seqs, o.SeqLen)
	return o
}

func (g generator) treeAttention() device.Op { return g.attendTree() }

func (g generator) treeAttentionBackward() device.Op { return g.backwardOf(g.attendTree()) }
