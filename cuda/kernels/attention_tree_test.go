package kernels

import (
	"fmt"
	"io"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// withEnd is operations with End of each row of a sequence.
func (s attentionShape) withEnd(m optest.Memory, end func(row int) int) (*device.Attention, *device.AttentionBackward) {
	forward, back := s.operations(m)
	forward.End = m.Ints(s.seqs*s.seqLen, func(i int) int { return end(i % s.seqLen) })
	back.End = forward.End
	return forward, back
}

// loneKeys hides each key from all later rows, except for the keys that have their End in ends.
func loneKeys(ends map[int]int) func(int) int {
	return func(i int) int { return max(i+1, ends[i]) }
}

func TestTreeAttention(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, c := range []struct {
		name                  string
		seqs, seqLen, kvHeads int
		end                   func(int) int // nil: random trees
	}{
		{"random trees", 2, 150, 2, nil},
		{"hidden tiles after a prefix", 1, 330, 1, optest.SharedPrefix(330, 70, 27)},
		{"ends at every place of a tile", 1, 200, 1, func(i int) int { return i + 1 + anywhere(199-i) }},
		// The search for the next tile finds a key by each of a lane's loads. For the last row it finds a tile
		// at each of its four places, and once none.
		{"one key in each visible tile", 1, 14*64 + 1, 1, loneKeys(map[int]int{
			64: 641, 2*64 + 8: 897, 3*64 + 16: 768, 4*64 + 24: 769, 5*64 + 32: 897, 6*64 + 40: 641, 7*64 + 48: 768,
			8*64 + 56: 641, 9*64 + 63: 897,
		})},
		{"more hidden tiles than are read at once", 1, 6*64 + 1, 1, loneKeys(nil)},
		// Each End is at the first or the last row of a warp or block, or one after it.
		{"ends at the edges of warps", 1, 260, 1, loneKeys(map[int]int{3: 129, 40: 161, 70: 192, 100: 257, 130: 225, 170: 256})},
		{"prefixes that end one row early", 1, 260, 1, func(i int) int {
			if end, ok := map[int]int{9: 159, 50: 191, 75: 223, 120: 255}[i]; ok {
				return end
			}
			return 260
		}},
	} {
		for _, kernel := range []struct {
			typ  device.DType
			size int
		}{{device.BF16, 64}, {device.BF16, 128}, {device.F32, 64}, {device.F32, 128}} {
			shape := attentionShape{kernel.typ, c.seqs, c.seqLen, c.kvHeads * c.kvHeads, c.kvHeads, kernel.size, one}
			if kernel.typ == device.F32 { // these kernels have no tiles
				if c.end != nil {
					continue
				}
				shape.seqLen = 30
			}
			t.Run(fmt.Sprintf("%s/%v/%d", c.name, kernel.typ, kernel.size), func(t *testing.T) {
				memory := optest.NewMemory(t, rng)
				forward, back := shape.operations(memory)
				if c.end != nil {
					forward.End = memory.Ints(shape.seqLen, c.end)
				} else {
					forward.Start, forward.End = memory.Trees(shape.seqs, shape.seqLen)
				}
				back.Start, back.End = forward.Start, forward.End
				for _, op := range []device.Op{forward, back} {
					if err := verify(memory, rng, op, schedules[1], schedules[2]); err != nil {
						t.Error(err)
					}
					op.Reference()
				}
			})
		}
	}
}

func TestEndOutOfRangeStopsAttention(t *testing.T) {
	testtier.Long(t)
	const seqLen = 130
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range []int{64, 128} {
			for _, row := range []int{5, 40, 70, 100, 129} { // each of those that a lane checks
				for _, wrong := range []int{row, seqLen + 1} {
					forward, back := attentionShape{typ, 1, seqLen, 1, 1, size, one}.withEnd(memory, loneKeys(nil))
					forward.End.I32()[row] = int32(wrong)
					for _, op := range []device.Op{forward, back} {
						if err := stops(op); err != nil {
							t.Errorf("%v, %s, End[%d] = %d: %v", typ, device.Name(op), row, wrong, err)
						}
					}
				}
			}
		}
	}
}

// writeSharedPrefixWork adds to work.txt what one head costs with and without End, and requires that
// hidden tiles are neither read nor multiplied.
func writeSharedPrefixWork(t *testing.T, w io.Writer) {
	const seqLen, prefix, leaf = 2048, 400, 27
	memory := optest.NewMemory(t, optest.Rand(t))
	forward, back := attentionShape{device.BF16, 1, seqLen, 1, 1, 64, one}.operations(memory)
	fmt.Fprintf(w, "\nOne head of 64 on %d rows in bf16: one document, and a tree with a prefix of %d and leaves of %d\n", seqLen, prefix, leaf)
	for _, op := range []struct {
		device.Op
		end *device.Tensor
	}{{forward, &forward.End}, {back, &back.End}} {
		count := func(mask string) (work ptx.Stats) {
			if err := execute(op.Op, ptx.Launch{Limit: 1 << 22, Stats: &work}, interpreted); err != nil {
				t.Fatal(err)
			}
			writeWork(w, &work, device.Name(op.Op)+", "+mask)
			return work
		}
		document := count("document")
		*op.end = memory.Ints(seqLen, optest.SharedPrefix(seqLen, prefix, leaf))
		// The tree has 0.37 of the document's scores; the rest is for partly visible tiles.
		if tree := count("tree"); 2*tree.Mma > document.Mma || tree.Read > document.Read {
			t.Errorf("%s: the tree takes %d products and reads %d bytes, the document %d and %d",
				device.Name(op.Op), tree.Mma, tree.Read, document.Mma, document.Read)
		}
	}
}
