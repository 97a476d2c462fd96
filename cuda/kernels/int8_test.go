package kernels

import (
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// integerGEMMs stands in for cuBLASLt. Call its result before each of op's launches.
func integerGEMMs(op device.Op, memory ptx.Regions) func(Launch) error {
	o, ok := op.(*device.MatMulInt8)
	if !ok {
		return func(Launch) error { return nil }
	}
	l := int8gemm.Split(o)
	scratch := memory[len(memory)-1]
	return func(next Launch) error {
		if !strings.HasPrefix(next.Kernel, int8gemm.RescaleKernel) {
			return nil
		}
		c := l.Chunks[0]
		l.Chunks = l.Chunks[1:]
		for t, inScratch := range map[device.Tensor]bool{l.A: l.PadsA, c.B: c.Packed} {
			for i := addr(t) - scratch.Base; inScratch && i < addr(t)-scratch.Base+uint64(t.Bytes()); i++ {
				if scratch.Written[i/64]>>(i%64)&1 == 0 {
					return errors.New("the GEMM reads scratch that no kernel wrote")
				}
			}
		}
		a := optest.Bytes(l.A)
		b := optest.Bytes(c.B)
		sums := c.Sums.I32()[:o.M*c.Width]
		if strings.Trim(string(a[o.M*l.Terms:])+string(b[c.Columns*l.Terms:]), "\x00") != "" {
			return errors.New("the padding is not zero")
		}
		for i := range sums {
			var sum int32
			weights := b[i%c.Width*l.Terms:]
			for k, code := range a[i/c.Width*l.Terms:][:l.Terms] {
				sum += int32(int8(code)) * int32(int8(weights[k]))
			}
			sums[i] = sum
		}
		scratch.MarkWritten(int(addr(c.Sums)-scratch.Base), 4*len(sums))
		return nil
	}
}

// The widths give every size of the transform, partial words and warps, and several rounds of a block.
func TestQuantizeInt8AtEveryWidth(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, dim := range []int{1, 6, 7, 12, 24, 48, 96, 128, 129, 192, 4160} {
			for _, scaled := range []bool{false, true} {
				verifyAlignments(t, m, rng, m.QuantizeInt8(typ, 3, dim, scaled))
			}
		}
	}
	verifyAlignments(t, m, rng, m.QuantizeInt8(device.BF16, 129, 1088, false))
}

// Odd widths have no transform, so each row's largest magnitude is the listed one. With 127, the other values are ties.
func TestQuantizeInt8AtExtremeMagnitudes(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	largest := []float64{0, 0x1p-130, 0x1p-100 - 0x1p-124, 0x1p-100, 0x1p-99, 127, 0x1p127, math.MaxFloat32, math.Inf(-1), math.NaN()}
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, dim := range []int{131, 64} {
			o := m.QuantizeInt8(typ, len(largest), dim, false)
			for row, x := range largest {
				for i := range dim {
					optest.Set(o.X, row*dim+i, float64(i-60)+0.5)
					if x-x == 0 {
						optest.Set(o.X, row*dim+i, x/127*(float64(i-60)+0.5))
					}
				}
				optest.Set(o.X, row*dim+13*(row+1)%dim, x)
			}
			verifyAlignments(t, m, rng, o)
		}
	}
}

func TestMatMulInt8AtTileAndChunkBoundaries(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for i, s := range [][3]int{
			{1, 1, 1}, {2, 320, 8}, {3, 260, 132}, {2, 131, 5}, {31, 6, 7}, {2, 130, 4}, {33, 24, 6}, {32, 48, 4}, {2, 544, 4}, {131, 5, 4},
		} {
			for form := range 5 {
				o := m.MatMulInt8(device.MatMulInt8{M: s[0], N: s[1], K: s[2], TransB: form > 1, Accumulate: form%2 == 1}, typ, form == 4)
				if i%2 == 1 { // the documented minimum
					o.Scratch = m.Blank(device.I32, 128*max(o.M, 32)+160*((o.K+3)/4))
				}
				if o.M > 30 { // signed zeros, denormals, overflow and a row that was not finite
					copy(o.AScales.F32(), []float32{0, 0x1p-140, 0x1p120, float32(math.NaN())})
				}
				verifyAlignments(t, m, rng, o)
			}
		}
	}
}

func TestMatMulInt8RoundsLargeSumsToNearest(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	o := m.MatMulInt8(device.MatMulInt8{M: 32, N: 4, K: 2048, TransB: true}, device.F32, false)
	for _, codes := range [][]byte{optest.Bytes(o.A), optest.Bytes(o.B)} {
		for i := range codes {
			codes[i] = byte(120 + rng.IntN(8))
		}
	}
	verifyAlignments(t, m, rng, o)
}

// Only the first four columns of C have memory. Its last row begins at element 2³².
func TestRescaleInt8WithLargeIndices(t *testing.T) {
	const base, stride = 1 << 50, 1 << 30
	m := optest.NewMemory(t, optest.Rand(t))
	o := m.MatMulInt8(device.MatMulInt8{M: 5, N: 4, K: 4, TransB: true, Accumulate: true}, device.F32, false)
	want, wide := m.Clone(o), *o
	if err := run(want, schedules[0], 0); err != nil {
		t.Fatal(err)
	}
	wide.N, wide.C.Addr = stride, base
	chunk := int8gemm.Split(want.(*device.MatMulInt8)).Chunks[0]
	memory, _ := regionsOf(o)
	memory = append(memory, &ptx.Region{Base: addr(chunk.Sums), Bytes: optest.Bytes(chunk.Sums)})
	for row := range o.M {
		memory = append(memory, &ptx.Region{Base: uint64(base + 4*stride*row), Bytes: optest.Bytes(o.C)[16*row:][:16]})
	}
	l := rescaleInt8(&wide, chunk)
	k, err := interpreted(l.Kernel)
	if err == nil {
		err = k.Run(ptx.Launch{Grid: l.Grid, Block: l.Block, Args: l.Args}, memory)
	}
	if err := errors.Join(err, optest.Compare(o, want, nil)); err != nil {
		t.Error(err)
	}
}

func TestInt8OperationsNeedScratch(t *testing.T) {
	for _, op := range []device.Op{
		&device.MatMulInt8{M: 1, N: 1, K: 1},
		&device.QuantizeInt8{ColumnScales: device.Tensor{Type: device.F32, Len: 1}, Rows: 1, Dim: 1},
	} {
		if _, err := Lower(op); !errors.Is(err, errInt8Scratch) {
			t.Errorf("%s: got %v", device.Name(op), err)
		}
	}
}
