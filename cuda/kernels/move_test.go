package kernels

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// An elementwise thread block covers 1,024 fp32 or 2,048 bf16 elements. Full blocks use 16-byte accesses, and the last,
// partial block uses scalar ones.
func TestElementwiseKernelsHandlePartialLastBlock(t *testing.T) {
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	sizes := []int{1, 7, 8, 1023, 1024, 1025, 2047, 2048, 2049, 4095, 4096, 4097}
	for k := range 8 {
		sizes = append(sizes, 256*k+100) // the tail ends at a thread's kth element
	}
	for _, n := range sizes {
		for _, typ := range []device.DType{device.F32, device.BF16} {
			normal := func() device.Tensor { return memory.Normal(typ, n, 0, 1) }
			dequantize := func(scales device.DType) device.Op {
				op := memory.NF4(typ, n)
				op.Absmax = memory.Normal(scales, int(op.Absmax.Len), 1, 0.3)
				return op
			}
			other := device.F32
			if typ == other {
				other = device.BF16
			}
			for _, op := range []device.Op{
				&device.SwiGLU{Gate: normal(), Up: normal(), Out: memory.Blank(typ, n), N: n},
				&device.SwiGLU{Gate: normal(), Up: normal(), Out: memory.Blank(typ, n), N: n, Sigmoid: true},
				&device.SwiGLUBackward{
					Gate: normal(), Up: normal(), DOut: normal(), DGate: memory.Blank(typ, n), DUp: memory.Blank(typ, n), N: n,
				},
				&device.Cast{Src: normal(), Dst: memory.Blank(other, n), N: n},
				&device.Cast{Src: normal(), Dst: memory.Blank(typ, n), N: n},
				&device.Copy{Src: normal(), Dst: memory.Blank(typ, n), N: n},
				&device.Fill{Dst: memory.Blank(typ, n), N: n, Value: 0.1},
				&device.Scale{X: normal(), N: n, Factor: 0.3},
				dequantize(typ),
				dequantize(other),
			} {
				if err := verify(memory, rng, op, schedules[0]); err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			}
		}
		for _, op := range []device.Op{
			&device.Copy{Src: memory.Ints(n, func(i int) int { return i }), Dst: memory.Blank(device.I32, n), N: n},
			&device.Copy{Src: memory.Normal(device.F64, n, 0, 1), Dst: memory.Blank(device.F64, n), N: n},
			&device.Fill{Dst: memory.Blank(device.I32, n), N: n, Value: -3},
		} {
			if err := verify(memory, rng, op, schedules[0]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

// The widths cover every remainder of the copy loop, which is unrolled by four, with scalar and 16-byte accesses.
func TestEmbeddingLookupAtEveryWidth(t *testing.T) {
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, n := range []int{1, 33, 70, 101, 128, 150, 165, 301, 1301} {
			for _, dim := range []int{n | 1, n * int(16/typ.Size())} {
				op := &device.Embed{
					Table: memory.Normal(typ, 5*dim, 0, 1), IDs: memory.Ints(9, func(int) int { return rng.IntN(5) }),
					Out: memory.Blank(typ, 9*dim), Rows: 9, Dim: dim, Vocab: 5,
				}
				ops := []*device.Embed{op}
				// Test table shards that start at a row boundary, inside a row, and inside a 16-byte vector.
				for _, first := range []int{dim, 8, 1} {
					shard := *op
					shard.Table = memory.Normal(typ, 3*dim-1, 0, 1)
					shard.Sharded = true
					shard.First = first
					shard.Out = memory.Blank(typ, 9*dim)
					ops = append(ops, &shard)
				}
				for _, op := range ops {
					if err := verify(memory, rng, op, schedules[0]); err != nil {
						t.Errorf("%s: %v", device.Format(op), err)
					}
				}
			}
		}
	}
}
