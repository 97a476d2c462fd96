//go:build sim && cgo && linux

package cuda_test

import (
	"testing"

	"github.com/gofsdp/gofsdp/cuda"
	"github.com/gofsdp/gofsdp/cuda/sim"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestMatMulInt8InSeveralChunksMatchesReference(t *testing.T) {
	rng := optest.Rand(t)
	d := simulated(t, 1, sim.Config{Seed: rng.Uint64()}, cuda.Options{})[0]
	s, memory := d.NewStream("compute"), optest.NewMemory(t, rng)
	for _, shape := range [][3]int{{1, 320, 64}, {33, 259, 8}, {5, 260, 7}} {
		for form := range 3 {
			got := memory.MatMulInt8(device.MatMulInt8{
				M: shape[0], N: shape[1], K: shape[2], TransB: form > 0, Accumulate: form < 2,
			}, device.BF16, form == 2)
			got.Scratch = memory.Blank(device.I32, 128*max(got.M, 32)+160*((got.K+3)/4))
			want := memory.Clone(got)
			want.Reference()
			onDevice, to, from := moveToDevice(t, d, rng, got)
			to(s)
			s.Launch(onDevice)
			from(s)
			if err := optest.Compare(got, want, nil); err != nil {
				t.Errorf("%s: %v", device.Format(got), err)
			}
		}
	}
}

// The shapes are Qwen3.5-27B's. The head's result has more than 2³² elements.
func TestMatMulInt8AtRealSizesStaysWithinLimitsAndBounds(t *testing.T) {
	d := simulated(t, 1, sim.Config{NoArithmetic: true}, cuda.Options{})[0]
	s := d.NewStream("compute")
	alloc := func(typ device.DType, n int) device.Tensor {
		b, err := d.Alloc(int64(n)*typ.Size(), device.Local)
		if err != nil {
			t.Fatal(err)
		}
		return b.In(typ, 0, int64(n))
	}
	for _, o := range []*device.MatMulInt8{
		{M: 1, N: 248320, K: 5120, TransB: true},
		{M: 18000, N: 248320, K: 5120, TransB: true},
		{M: 32768, N: 5120, K: 17408},
	} {
		o.A = alloc(device.I32, o.M*o.K/4)
		o.AScales = alloc(device.F32, o.M)
		o.B = alloc(device.I32, o.N*o.K/4)
		o.C, o.Scratch = alloc(device.BF16, o.M*o.N), alloc(device.I32, int8gemm.ScratchLen(o))
		if o.TransB {
			o.BScales, o.ScaleStride = alloc(device.F32, o.N*o.K/64), o.K/64
		}
		s.Launch(o)
		if err := s.Sync(); err != nil {
			t.Error(err)
		}
	}
}
