//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// One shape has several blocks of k and groups of columns, and the other fills the wide tile's scratch.
// Threads divide the first expert and take the others whole.
func TestGroupedMatMulWithNF4HasTheBitsOfDequantizedWeights(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	k := pool(t, 3, Detect())
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, c := range []struct {
			transB bool
			n, k   int
		}{{false, 131, 2051}, {true, 131, 2051}, {false, 192, 768}, {true, 192, 768}} {
			quantized := m.GroupedMatMul(device.GroupedMatMul{TransB: c.transB}, typ, []int{65, 0, 7, 1, 9}, c.n, c.k, true)
			plain := m.Clone(quantized).(*device.GroupedMatMul)
			n := plain.Groups * plain.N * plain.K
			weights := &device.DequantizeNF4{Codes: plain.B, Absmax: plain.Absmax, Dst: m.Blank(typ, n), N: n}
			plain.B, plain.Absmax = weights.Dst, device.Tensor{}
			if err := errors.Join(k.Run(weights), k.Run(plain), k.Run(quantized)); err != nil {
				t.Fatal(err)
			}
			quantized.B, quantized.Absmax = plain.B, plain.Absmax
			if err := optest.Compare(quantized, plain, nil); err != nil {
				t.Errorf("%v, %+v: %v", typ, c, err)
			}
		}
	}
}

func TestGroupedMatMulRejectsBadOffsets(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for at, wrong := range []int32{1, 5, 1, 3} {
		o := m.GroupedMatMul(device.GroupedMatMul{}, device.F32, []int{2, 1, 1}, 4, 4, false)
		o.Offsets.I32()[at] = wrong
		if bad, ok := errors.AsType[*device.IndexError](pool(t, 1, Detect()).Run(o)); !ok || bad.Index != at {
			t.Errorf("Offsets[%d] = %d gives %v", at, wrong, bad)
		}
	}
}

func TestGroupedMatMulWithLargeIndices(t *testing.T) {
	testtier.Long(t)
	optest.CheckLargeExpertIndices(t, pool(t, 2, Detect()).Run)
}
