package device_test

import (
	"slices"
	"testing"

	. "github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/nf4"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

func TestDequantizeNF4MatchesTheHostDecoder(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, n := range []int{1, 9, 64, 1001} {
		op, want := m.NF4(F32, n), make([]float32, n)
		op.Reference()
		absmax := make([]float32, op.Absmax.Len)
		for i := range absmax {
			absmax[i] = float32(optest.At(op.Absmax, i))
		}
		nf4.Dequantize(want, optest.Bytes(op.Codes), absmax)
		if !slices.Equal(op.Dst.F32(), want) {
			t.Errorf("%d weights: got %v, want %v", n, op.Dst.F32(), want)
		}
	}
}

func TestScaleMultipliesInPlace(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []DType{F32, BF16, F64} {
		op := &Scale{X: m.Floats(typ, 5, func(i int) float64 { return float64(i - 2) }), N: 5, Factor: -1.5}
		op.Reference()
		for i, want := range []float64{3, 1.5, 0, -1.5, -3} {
			if got := optest.At(op.X, i); got != want {
				t.Errorf("%v: X[%d] is %v, want %v", typ, i, got, want)
			}
		}
	}
}
