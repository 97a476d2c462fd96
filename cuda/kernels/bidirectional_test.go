package kernels

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The padding's keys and values are NaNs, which any read would spread.
func TestBidirectionalAttentionAtTileBoundaries(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		shapes := [][3]int{{1, 1, 1}, {5, 3, 3}, {18, 18, 2}} // rows, length and heads
		if typ == device.BF16 {
			shapes = append(shapes, [3]int{64, 63, 1}, [3]int{65, 64, 2},
				[3]int{128, 65, 1}, [3]int{129, 1, 1}, [3]int{200, 192, 1}, [3]int{257, 257, 1})
			for length := 2; length < 64; length += 3 { // the mask begins in each fragment
				shapes = append(shapes, [3]int{64, length, 1})
			}
		}
		for _, size := range bidirectionalHeadSizes {
			memory := optest.NewMemory(t, rng)
			for _, s := range shapes {
				op := memory.Bidirectional(typ, s[0], s[1], s[2], size)
				for i := s[1] * s[2] * size; i < int(op.K.Len); i++ {
					optest.Set(op.K, i, math.NaN())
					optest.Set(op.V, i, math.NaN())
				}
				if err := verify(memory, rng, op, schedules[0], schedules[2]); err != nil {
					t.Errorf("%s, length %d: %v", device.Format(op), s[1], err)
				}
				if s[0] == 64 && s[1]%5 != 3 { // the windows' test covers most positions of the backward pass's mask
					continue
				}
				back := memory.BidirectionalBackward(op)
				if err := verify(memory, rng, back, schedules[2]); err != nil {
					t.Errorf("%s, length %d: %v", device.Format(back), s[1], err)
				}
			}
		}
	}
}

// Each row has one score so large that its exponential overflows unless the online softmax finds it.
func TestBidirectionalAttentionFindsMaximumAtAnyKey(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range bidirectionalHeadSizes {
			memory, rows := optest.NewMemory(t, rng), 20
			if typ == device.BF16 {
				rows = 256
			}
			op := memory.Bidirectional(typ, rows, min(rows, size), 1, size)
			op.K = memory.Floats(typ, rows*size, func(i int) float64 { return 60 * float64(flag(i/size == i%size)) })
			op.Q = memory.Floats(typ, rows*size, func(int) float64 { return 0 })
			for row := range rows {
				optest.Set(op.Q, row*size+rng.IntN(min(rows, size)), 60)
			}
			if err := verify(memory, rng, op, schedules[0]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

// mixedMagnitudes returns random bf16 values whose short sums are rarely ties, unlike those of one magnitude.
func mixedMagnitudes(memory optest.Memory, rng *rand.Rand, n int) device.Tensor {
	return memory.Floats(device.BF16, n, func(int) float64 { return math.Ldexp(rng.NormFloat64(), -rng.IntN(8)) })
}

// Near-zero scores make all probabilities exact, so the bounds can leave out their rounding. The share of outputs
// that may round differently is a statistical bound, so the seed is fixed.
func TestBidirectionalAttentionRoundsToNearest(t *testing.T) {
	testtier.Long(t)
	rng := rand.New(rand.NewPCG(1, 2))
	for _, size := range bidirectionalHeadSizes {
		memory := optest.NewMemory(t, rng)
		op := memory.Windowed(device.BF16, slices.Repeat([]int{31}, 16), 2, size)
		op.Q = memory.Normal(device.BF16, int(op.Q.Len), 0, 0x1p-22)
		op.V = mixedMagnitudes(memory, rng, int(op.V.Len))
		bounds := memory.Bounds(op)
		for i := range bounds["Out"] {
			bounds["Out"][i] *= 0x1p-12
		}
		if err := verifyWithin(memory, op, bounds); err != nil {
			t.Errorf("%s: %v", device.Format(op), err)
		}
	}
}

func TestBidirectionalAttentionTrapsOnLengthOutOfRange(t *testing.T) {
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range bidirectionalHeadSizes {
			for _, length := range []int{0, -1, 6, math.MinInt32} {
				op := memory.Bidirectional(typ, 5, length, 1, size)
				if verifyTraps(op) != nil || verifyTraps(memory.BackwardAfter(op)) != nil {
					t.Errorf("%s does not trap on length %d", device.Format(op), length)
				}
			}
		}
	}
}

func TestWindowedAttentionAtTileBoundaries(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		layouts := [][]int{{1}, {3, 1, 7}}
		if typ == device.BF16 {
			layouts = append(layouts, []int{64, 64, 16}, []int{1, 62, 2, 95, 33, 66}, []int{31, 97, 1}, slices.Repeat([]int{3}, 45))
		}
		for _, size := range bidirectionalHeadSizes {
			memory := optest.NewMemory(t, rng)
			for i, windows := range layouts {
				f := memory.Windowed(typ, windows, 1+i%2, size)
				frozen := *f
				frozen.LSE = device.Tensor{}
				for _, op := range []device.Op{f, &frozen, memory.BidirectionalBackward(f)} {
					if err := verify(memory, rng, op, schedules[2]); err != nil {
						t.Errorf("%s, windows %v: %v", device.Format(op), windows, err)
					}
				}
			}
		}
	}
}

// The rows end in each of the unrolled copies and stores. Short windows keep the reference cheap.
func TestWindowedAttentionHandlesPartialLastTile(t *testing.T) {
	testtier.Long(t)
	rng := optest.Rand(t)
	for _, size := range bidirectionalHeadSizes {
		memory := optest.NewMemory(t, rng)
		for _, rows := range []int{2, 4, 6, 8, 10, 12, 14, 16, 20, 24, 28, 40, 56, 72, 88, 104, 120} {
			f := memory.Windowed(device.BF16, slices.Repeat([]int{2}, rows/2), 1, size)
			for _, op := range []device.Op{f, memory.BidirectionalBackward(f)} {
				if err := verify(memory, rng, op, schedules[0]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

func TestWindowedAttentionTrapsOnInvalidWindows(t *testing.T) {
	memory := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, size := range bidirectionalHeadSizes {
			for i, op := range optest.InvalidWindows(memory, typ, size) {
				if err := verifyTraps(op); err != nil {
					t.Errorf("case %d, %s: %v", i, device.Format(op), err)
				}
			}
		}
	}
}

// As in TestAttentionRoundsResultsToNearest, the probabilities and score gradients are exact in bf16, and the seed is fixed.
func TestBidirectionalGradientsRoundToNearest(t *testing.T) {
	testtier.Long(t)
	rng := rand.New(rand.NewPCG(1, 2))
	memory := optest.NewMemory(t, rng)
	for _, size := range bidirectionalHeadSizes {
		for _, exact := range []string{"DQ", "DK", "DV"} {
			f := memory.Windowed(device.BF16, slices.Repeat([]int{32}, 8), 2, size)
			n := int(f.Q.Len)
			f.Q = memory.Normal(device.BF16, n, 0, 0x1p-18)
			if exact == "DK" {
				f.Q, f.K = f.K, f.Q
			}
			f.V = memory.Floats(device.BF16, n, func(i int) float64 { return float64(flag(i%size == 0)) * float64(1-i/(f.Heads*size)%2*2) })
			op := memory.BidirectionalBackward(f)
			if exact == "DV" {
				op.DOut = mixedMagnitudes(memory, rng, n)
			} else {
				op.DOut = memory.Floats(device.BF16, n, func(int) float64 { return float64(1 + rng.IntN(3)) })
			}
			reference := memory.Clone(op)
			reference.Reference()
			result := slices.IndexFunc(device.Operands(op), func(o device.Operand) bool { return o.Name == exact })
			want := slices.Clone(device.Operands(reference)[result].T.BF16())
			check := func(got, _ device.Op) error {
				return checkFragmentRounding(device.Operands(got)[result].T.BF16(), want, f.Heads, size)
			}
			if err := verifyWithCheck(rng, op, check); err != nil {
				t.Errorf("head size %d, %s: %v", size, exact, err)
			}
		}
	}
}

// checkFragmentRounding requires that at most 10 % of the results differ from want, in each 8 × 8 fragment of a warp's 32
// rows. One instruction rounds a fragment; if it truncated, half of them would differ.
func checkFragmentRounding(got, want []uint16, heads, size int) error {
	differing := make([]int, 4*size/8)
	for i := range got {
		row, column := i/(heads*size), i%size
		if got[i] != want[i] {
			differing[column/8*4+row%32/8]++
		}
	}
	if worst, each := slices.Max(differing), len(got)/len(differing); 10*worst > each {
		return fmt.Errorf("%d of a fragment's %d results are not the nearest bf16", worst, each)
	}
	return nil
}

// imageWindows returns the rows of each window of an image, whose sides are in tokens. A window has up to 4 × 4 tokens
// of 4 rows each.
func imageWindows(height, width int) (windows []int) {
	for y := 0; y < height; y += 4 {
		for x := 0; x < width; x += 4 {
			windows = append(windows, 4*min(4, height-y)*min(4, width-x))
		}
	}
	return windows
}

// countBothPasses runs f and its backward pass on the interpreter.
func countBothPasses(t *testing.T, memory optest.Memory, f *device.AttentionBidirectional) (work [2]ptx.Stats) {
	for i, op := range []device.Op{f, memory.BackwardAfter(f)} {
		if err := execute(op, ptx.Launch{Limit: 1 << 22, Stats: &work[i]}, interpreted); err != nil {
			t.Fatal(err)
		}
	}
	return work
}

// writeWindowWork records the MMAs of windowed attention over those of full attention, for images of 1,024 tokens.
// Full attention computes every tile, so its count grows with the square of the rows. Only the full test tier runs all 4,096.
func writeWindowWork(t *testing.T, w io.Writer) {
	const rows, size, minRatio = 4096, 128, 32
	fmt.Fprintf(w, "\nWindowed attention of one head of %d on %d rows in bf16\n", size, rows)
	memory, counted := optest.NewMemory(t, optest.Rand(t)), 256
	if testtier.IsFull() {
		counted = rows
	}
	full := countBothPasses(t, memory, memory.Bidirectional(device.BF16, counted, counted, 1, size))
	for _, image := range []struct {
		name    string
		windows []int
	}{
		{"32 x 32 tokens", imageWindows(32, 32)},
		{"31 x 33 tokens and padding", append(imageWindows(31, 33), 4)}, // most windows straddle two tiles
	} {
		for i, work := range countBothPasses(t, memory, memory.Windowed(device.BF16, image.windows, 1, size)) {
			ratio := float64(full[i].Mma) * float64(rows*rows/(counted*counted)) / float64(work.Mma)
			line := fmt.Sprintf("%s, %s: 1/%.1f of full attention's MMAs", image.name, []string{"forward", "backward"}[i], ratio)
			writeWork(w, &work, line)
			if ratio < minRatio {
				t.Errorf("%s, want at most 1/%d", line, minRatio)
			}
		}
	}
}
