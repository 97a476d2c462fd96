package kernels

import (
	"fmt"
	"io"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// withEnd returns the forward and backward operations with a tree mask, End[row] = end(row) in every sequence.
func (s attentionShape) withEnd(m optest.Memory, end func(row int) int) (*device.Attention, *device.AttentionBackward) {
	forward, back := s.operations(m)
	forward.End = m.Ints(s.seqs*s.seqLen, func(i int) int { return end(i % s.seqLen) })
	back.End = forward.End
	return forward, back
}

// loneKeys returns a tree mask that hides each key from all later rows, except that key k stays visible below ends[k].
func loneKeys(ends map[int]int) func(int) int {
	return func(i int) int { return max(i+1, ends[i]) }
}

func TestAttentionWithTreeMaskMatchesReference(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, c := range []struct {
		name                  string
		seqs, seqLen, kvHeads int
		end                   func(int) int // tree mask; nil selects random trees
	}{
		{"random trees", 2, 150, 2, nil},
		{"masked tiles after a prefix", 1, 330, 1, optest.SharedPrefix(330, 70, 27)},
		{"End at every offset in a tile", 1, 200, 1, func(i int) int { return i + 1 + randomStart(199-i) }},
		// Each of a lane's loads in next_tile finds a visible key. For the last row, next_tile finds a tile at each of
		// the four positions of its scan, and once finds none.
		{"one visible key per tile", 1, 14*64 + 1, 1, loneKeys(map[int]int{
			64: 641, 2*64 + 8: 897, 3*64 + 16: 768, 4*64 + 24: 769, 5*64 + 32: 897, 6*64 + 40: 641, 7*64 + 48: 768,
			8*64 + 56: 641, 9*64 + 63: 897,
		})},
		{"more masked tiles than one scan covers", 1, 6*64 + 1, 1, loneKeys(nil)},
		// The same for the 16- and 32-key tiles of head size 256, with the last two rows in the second block.
		{"one visible key per short tile", 1, 130, 1, loneKeys(map[int]int{32: 129, 40: 128, 72: 130, 112 + 7: 129})},
		// Each key stays visible up to the first or last row of a warp or thread block, or one row further.
		{"End at warp boundaries", 1, 260, 1, loneKeys(map[int]int{3: 129, 40: 161, 70: 192, 100: 257, 130: 225, 170: 256})},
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
		}{{device.BF16, 64}, {device.BF16, 128}, {device.BF16, 256}, {device.F32, 64}, {device.F32, 128}, {device.F32, 256}} {
			shape := attentionShape{kernel.typ, c.seqs, c.seqLen, c.kvHeads * c.kvHeads, c.kvHeads, kernel.size, oneDocument}
			if kernel.typ == device.F32 { // the fp32 kernels have no tiles, so skip the tile-boundary cases
				if c.end != nil {
					continue
				}
				shape.seqLen = 20
			}
			if kernel.size == 256 { // its tiles are at most half as long, so shorter sequences suffice
				if c.seqLen > 260 {
					continue
				}
				shape.seqLen = min(shape.seqLen, 162)
				if c.end == nil {
					shape.seqLen /= 3
				}
			}
			t.Run(fmt.Sprintf("%s/%v/%d", c.name, kernel.typ, kernel.size), func(t *testing.T) {
				memory := optest.NewMemory(t, rng)
				forward, back := shape.operations(memory)
				if c.end != nil {
					forward.End = memory.Ints(shape.seqLen, func(i int) int { return min(c.end(i), shape.seqLen) })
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

func TestAttentionTrapsOnTreeMaskEndOutOfRange(t *testing.T) {
	testtier.Long(t)
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range headSizes {
			for _, row := range rangeCheckRows(typ) {
				seqLen := row + 2
				for _, wrong := range []int{row, seqLen + 1} {
					forward, back := attentionShape{typ, 1, seqLen, 1, 1, size, oneDocument}.withEnd(memory, loneKeys(nil))
					forward.End.I32()[row] = int32(wrong)
					for _, op := range []device.Op{forward, back} {
						if err := verifyTraps(op); err != nil {
							t.Errorf("%v, %s, End[%d] = %d: %v", typ, device.Name(op), row, wrong, err)
						}
					}
				}
			}
		}
	}
}

// writeSharedPrefixWork writes to work.txt the cost of one attention head with and without a tree mask. It also checks
// that fully masked tiles are neither loaded nor multiplied.
func writeSharedPrefixWork(t *testing.T, w io.Writer) {
	const seqLen, prefix, leaf = 2048, 400, 27
	memory := optest.NewMemory(t, optest.Rand(t))
	forward, back := attentionShape{device.BF16, 1, seqLen, 1, 1, 64, oneDocument}.operations(memory)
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
		// The tree mask keeps 37 % of the causal scores. The limit of 50 % allows for partly masked tiles.
		if tree := count("tree"); 2*tree.Mma > document.Mma || tree.Read > document.Read {
			t.Errorf("%s: the tree takes %d MMAs and reads %d bytes, the document %d and %d",
				device.Name(op.Op), tree.Mma, tree.Read, document.Mma, document.Read)
		}
	}
}
