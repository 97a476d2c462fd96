//go:build cgo && (amd64 || arm64)

package cpu

import (
	"errors"
	"math"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The shapes cross the blocks of keys. The padding's keys and values are NaNs, which any read would spread.
func TestBidirectionalAttentionAcrossKeyBlocks(t *testing.T) {
	testtier.Medium(t)
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		// Rows, length, heads, head size. With two threads in fp32, the last backward pass is a wavefront.
		for _, s := range [][4]int{
			{3, 1, 2, 8}, {40, 33, 3, 16}, {130, 128, 1, 64}, {150, 129, 1, 72}, {290, 257, 1, 12}, {400, 260, 3, 4},
		} {
			op := m.Bidirectional(typ, s[0], s[1], s[2], s[3])
			for i := s[1] * s[2] * s[3]; i < int(op.K.Len); i++ {
				optest.Set(op.K, i, math.NaN())
				optest.Set(op.V, i, math.NaN())
			}
			verifyAtAllLevels(t, m, op, m.BidirectionalBackward(op))
		}
	}
}

// verifyAtAllLevels compares each level with the reference, and requires the same bits for all thread counts.
func verifyAtAllLevels(t *testing.T, m optest.Memory, ops ...device.Op) {
	t.Helper()
	for _, op := range ops {
		want := m.Clone(op)
		want.Reference()
		for _, isa := range levels() {
			t.Run(isa.String(), func(t *testing.T) {
				serial, parallel := m.Clone(op), m.Clone(op)
				err := errors.Join(pool(t, 1, isa).Run(serial), pool(t, 2, isa).Run(parallel))
				err = errors.Join(err, optest.CompareWithinBounds(m, serial, want, op), optest.Compare(parallel, serial, nil))
				if err != nil {
					t.Errorf("%s: %v", device.Format(op), err)
				}
			})
		}
	}
}

func TestWindowedAttentionAcrossKeyBlocks(t *testing.T) {
	testtier.Medium(t)
	m := optest.NewMemory(t, optest.Rand(t))
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, op := range []*device.AttentionBidirectional{
			m.Windowed(typ, []int{64, 48, 64, 12, 1, 1}, 2, 80), m.Windowed(typ, []int{5, 259, 3}, 3, 4), m.Windowed(typ, []int{1}, 1, 72),
		} {
			verifyAtAllLevels(t, m, op, m.BidirectionalBackward(op))
		}
	}
}

// With such wide heads, the window's packed keys and gradients exceed the scratch.
func TestWindowLargerThanScratchMatchesFullAttention(t *testing.T) {
	testtier.Long(t)
	const rows = 520
	m := optest.NewMemory(t, optest.Rand(t))
	f := m.Windowed(device.BF16, []int{rows}, 1, 2048)
	k, windowed := pool(t, 1, Detect()), m.BackwardAfter(f)
	if err := k.Run(f); err != nil {
		t.Fatal(err)
	}
	want := m.Clone(windowed).(*device.AttentionBidirectionalBackward)
	full := *want // writes want's results
	full.Length, full.Start, full.End = m.Ints(1, func(int) int { return rows }), device.Tensor{}, device.Tensor{}
	if err := errors.Join(k.Run(windowed), k.Run(&full), optest.Compare(windowed, want, nil)); err != nil {
		t.Error(err)
	}
}

// A kernel that multiplied another window's values by zero, instead of skipping them, would spread their NaNs.
func TestWindowedAttentionReadsOnlyItsOwnKeys(t *testing.T) {
	const size, first, end = 80, 21, 85
	m := optest.NewMemory(t, optest.Rand(t))
	f := m.Windowed(device.BF16, []int{first, end - first, 30}, 1, size)
	b := m.BackwardAfter(f)
	for i := range int(f.V.Len) {
		if row := i / size; row < first || row >= end {
			optest.Set(f.K, i, math.NaN())
			optest.Set(f.V, i, math.NaN())
		}
	}
	for _, isa := range levels() {
		k := pool(t, 1, isa)
		if err := errors.Join(k.Run(f), k.Run(b)); err != nil {
			t.Fatal(err)
		}
		for i := first * size; i < end*size; i++ {
			if math.IsNaN(optest.At(f.Out, i) + optest.At(b.DQ, i) + optest.At(b.DK, i) + optest.At(b.DV, i)) {
				t.Fatalf("%v: row %d has a NaN from another window", isa, i/size)
			}
		}
	}
}

func TestWindowedAttentionRejectsInvalidWindows(t *testing.T) {
	k := pool(t, 1, Generic)
	for i, op := range optest.InvalidWindows(optest.NewMemory(t, optest.Rand(t)), device.F32, 8) {
		var index *device.IndexError
		if err := k.Run(op); !errors.As(err, &index) {
			t.Errorf("case %d: got %v, want an IndexError", i, err)
		}
	}
}

func TestLayerNormBackwardWithSeveralParts(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	verifyAtAllLevels(t, m, m.LayerNormBackward(device.F32, 161, 108, false, true), m.LayerNormBackward(device.BF16, 96, 180, true, false))
}

func TestBidirectionalAttentionRejectsLengthOutOfRange(t *testing.T) {
	m := optest.NewMemory(t, optest.Rand(t))
	for _, length := range []int{0, 6} {
		var index *device.IndexError
		if err := pool(t, 1, levels()[0]).Run(m.Bidirectional(device.F32, 5, length, 1, 8)); !errors.As(err, &index) {
			t.Errorf("length %d: got %v, want an IndexError", length, err)
		}
	}
}
