package kernels

import (
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// The rows have means far above their deviation, and the last is constant, so that only Eps scales it.
func TestLayerNormAtEveryWidth(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for i, dim := range []int{2, 4, 31, 33, 124, 128, 132, 260, 1152} {
			for _, adds := range []bool{false, true} {
				rows := []int{9, 8, 17}[i%3]
				op := &device.AddLayerNorm{
					Residual: memory.Floats(device.F32, rows*dim, func(j int) float64 {
						if j/dim == rows-1 {
							return 2
						}
						return float64(j/dim) + rng.NormFloat64()
					}),
					Weight: memory.Gains(typ, dim), Bias: memory.Normal(typ, dim, 0, 1), Out: memory.Blank(typ, rows*dim),
					Rows: rows, Dim: dim, Eps: 0.01,
				}
				if i%3 == 2 && adds || i%3 == 1 && !adds {
					op.RMS, op.Bias = true, device.Tensor{}
				}
				if adds {
					op.X, op.Sum = memory.Normal(typ, rows*dim, 0, 1), memory.Blank(device.F32, rows*dim)
				}
				if err := verify(memory, rng, op, schedules[0]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

// Every thread's every element gets inputs from all ranges of erf, on the vector path and in the partial last block.
func TestGELUOverFullRange(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for _, n := range []int{1, 300, 600, 1023, 1024, 1300, 1600, 2047, 2048, 4097, 8191} {
			for form := range 3 {
				x := memory.Floats(typ, n, func(int) float64 { return 8 * math.Pow(2*rng.Float64()-1, 3) })
				for _, op := range []device.Op{
					&device.GELU{X: x, Out: memory.Blank(typ, n), N: n, Tanh: form == 1, Quick: form == 2},
					&device.GELUBackward{
						X: x, DOut: memory.Gains(typ, n), DX: memory.Blank(typ, n), N: n,
						Tanh: form == 1, Quick: form == 2,
					},
				} {
					if err := verify(memory, rng, op, schedules[0]); err != nil {
						t.Errorf("%s: %v", device.Format(op), err)
					}
				}
			}
		}
	}
}

// The rows end before, at and after the end of a part and of a thread block. Some have more parts than the sum unrolls.
func TestLayerNormBackwardAtEveryWidth(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for i, s := range [][2]int{
			{290, 3}, {224, 4}, {129, 31}, {70, 33}, {31, 124}, {32, 128}, {33, 132}, {8, 256}, {3, 257}, {4, 1280},
		} {
			for _, rms := range []bool{false, true} {
				op := memory.LayerNormBackward(typ, s[0], s[1], rms, i%2 == 0)
				if i%3 == 2 && rms { // a frozen norm at the end of the residual stream
					op.DSum, op.DX = device.Tensor{}, device.Tensor{}
					op.DWeight, op.Parts = device.Tensor{}, device.Tensor{}
				}
				if err := verify(memory, rng, op, schedules[0]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
	}
}

func TestResizeRowsAtEveryWidth(t *testing.T) {
	rng := optest.Rand(t)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		memory := optest.NewMemory(t, rng)
		for i, s := range [][2]int{{72, 128}, {128, 80}, {12, 64}, {64, 12}, {136, 264}, {17, 33}, {33, 17}, {1, 1}} {
			rows := 15 + i%3
			op := &device.ResizeRows{
				Src: memory.Normal(typ, rows*s[0], 0, 1), Dst: memory.Blank(typ, rows*s[1]),
				Rows: rows, SrcDim: s[0], DstDim: s[1],
			}
			if err := verify(memory, rng, op, schedules[0]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

// In bf16, neither Qwen2.5-VL's MLP width nor half of a head of 72 is a multiple of 16 bytes.
func TestSharedKernelsAcceptTowerShapes(t *testing.T) {
	const rows, mlp, patch, n, head = 3, 3420, 1176, 3 * 3420, 128
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	normal := func(n int) device.Tensor { return memory.Normal(device.BF16, n, 0, 1) }
	single := func(n int) device.Tensor { return memory.Normal(device.F32, n, 0, 1) }
	ids := memory.Ints(rows, func(i int) int { return i % 2 })
	ops := []device.Op{
		&device.SwiGLU{Gate: normal(n), Up: normal(n), Out: normal(n), N: n},
		&device.SwiGLUBackward{Gate: normal(n), Up: normal(n), DOut: normal(n), DGate: normal(n), DUp: normal(n), N: n},
		&device.BiasBackward{DOut: normal(n), DBias: single(mlp), M: rows, N: mlp, Accumulate: true},
		&device.ReduceSum{Srcs: []device.Tensor{normal(n), normal(n)}, Dst: single(n), N: n},
		&device.GatherRows{Src: normal(2 * patch), Index: ids, Dst: normal(rows * patch), Rows: rows, SrcRows: 2, Dim: patch},
		&device.EmbedBackward{DOut: single(rows * 1152), IDs: ids, DTable: single(2 * 1152), Rows: rows, Dim: 1152, Vocab: 2},
	}
	for _, rotary := range []int{72, 80} {
		ops = append(ops, &device.QKNormRoPEBackward{
			DQOut: normal(rows * head), DKOut: normal(rows * head), DQ: normal(rows * head), DK: normal(rows * head),
			Pos: ids, Cos: single(rotary), Sin: single(rotary), Rows: rows,
			Heads: 1, KVHeads: 1, HeadSize: head, Positions: 2, RotarySize: rotary,
		})
	}
	for _, op := range ops {
		if err := op.Check(); err != nil {
			t.Fatal(err)
		}
		if err := verify(memory, rng, op, schedules[0]); err != nil {
			t.Errorf("%s: %v", device.Format(op), err)
		}
	}
}
