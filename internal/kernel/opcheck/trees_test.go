package opcheck

import (
	"math"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/device"
)

// Each path from a root to a leaf is one example. Plain causal attention over the examples
// must give the tree's outputs, and their gradients must add up to the tree's.
func TestTreeAttentionEqualsSeparateExamples(t *testing.T) {
	const heads, kvHeads, size = 4, 2, 6
	g := testMemory(t, testRand(t)).generator(device.F64)
	shape := func(seqLen int) *device.Attention {
		return g.withOperands(&device.Attention{Seqs: 1, SeqLen: seqLen, Heads: heads, KVHeads: kvHeads, HeadSize: size})
	}
	mostLeaves := 0
	for range 20 {
		tree := shape(g.between(1, 60))
		tree.Start, tree.End = g.Trees(1, tree.SeqLen)
		back := g.backwardOf(tree).(*device.AttentionBackward)
		back.Reference()
		row := func(x device.Tensor, rows, i int) []float64 {
			width := int(x.Len) / rows
			return x.F64()[i*width:][:width]
		}
		paths := leafPaths(tree.End.I32())
		mostLeaves = max(mostLeaves, len(paths))
		trained := map[int]bool{} // a shared row's DOut goes to its first example
		for _, path := range paths {
			f := shape(len(path))
			f.Start = g.Ints(len(path), func(int) int { return 0 })
			for i, r := range path {
				copy(row(f.Q, f.SeqLen, i), row(tree.Q, tree.SeqLen, r))
				copy(row(f.K, f.SeqLen, i), row(tree.K, tree.SeqLen, r))
				copy(row(f.V, f.SeqLen, i), row(tree.V, tree.SeqLen, r))
			}
			b := g.backwardOf(f).(*device.AttentionBackward)
			clear(b.DOut.F64())
			for i, r := range path {
				if !slices.Equal(row(f.Out, f.SeqLen, i), row(tree.Out, tree.SeqLen, r)) {
					t.Fatalf("Out of row %d differs from that of the example %v", r, path)
				}
				if !trained[r] {
					copy(row(b.DOut, f.SeqLen, i), row(back.DOut, tree.SeqLen, r))
				}
				trained[r] = true
			}
			b.Reference()
			for _, pair := range [][2]device.Tensor{{back.DQ, b.DQ}, {back.DK, b.DK}, {back.DV, b.DV}} {
				for i, r := range path {
					for j, x := range row(pair[1], f.SeqLen, i) {
						row(pair[0], tree.SeqLen, r)[j] -= x
					}
				}
			}
		}
		for name, rest := range map[string]device.Tensor{"DQ": back.DQ, "DK": back.DK, "DV": back.DV} {
			if i := slices.IndexFunc(rest.F64(), func(x float64) bool { return !(math.Abs(x) < 1e-12) }); i >= 0 {
				t.Errorf("End %v: %s[%d] differs from the examples' sum by %g", tree.End.I32(), name, i, rest.F64()[i])
			}
		}
	}
	if mostLeaves < 4 {
		t.Errorf("no sequence had more than %d leaves", mostLeaves)
	}
}

// leafPaths returns the rows from the root to each leaf.
func leafPaths(ends []int32) (paths [][]int) {
	var path []int
	for i, end := range ends {
		for len(path) > 0 && int(ends[path[len(path)-1]]) <= i {
			path = path[:len(path)-1]
		}
		path = append(path, i)
		if int(end) == i+1 {
			paths = append(paths, slices.Clone(path))
		}
	}
	return paths
}
