package kernels

import (
	"bytes"
	"fmt"
	"io"
	"testing"

	"github.com/gofsdp/gofsdp/cuda/sim/ptx"
	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// The experts' rows end at and just beyond the boundaries of MMAs, copies and tiles.
func TestAlignedNF4MatMulAtTileBoundaries(t *testing.T) {
	testtier.Medium(t)
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for transB, narrowest := range []int{64, 16} {
		for i, shape := range []struct {
			rows []int
			n, k int
		}{
			{[]int{0, groupedTile + 1, 0, groupedTile - 1, groupedTile, 3}, narrowest, 64},
			{[]int{8, 16, 24, 32, 40, 48, 56, 64, 72, 80, 88, 96, 104, 112, 120, 121}, narrowest, 64},
			{[]int{9, 17, 25, 33, 41, 49, 57, 65, 73, 81, 89, 97, 105, 113, 121}, narrowest, 128},
			{[]int{3, 17}, groupedTile + narrowest, 192},
			{[]int{1}, groupedTile, 256},
		} {
			op := m.GroupedMatMul(device.GroupedMatMul{TransB: transB == 1, Accumulate: i%2 == 0},
				device.BF16, shape.rows, shape.n, shape.k, true)
			op.Absmax = m.Normal([]device.DType{device.F32, device.BF16}[i%2], int(op.Absmax.Len), 1, 0.3)
			if err := verify(m, rng, op, schedules[2]); err != nil {
				t.Errorf("%s: %v", device.Format(op), err)
			}
		}
	}
}

func TestAlignedNF4MatMulMatchesGeneralKernelBitwise(t *testing.T) {
	rng := optest.Rand(t)
	m := optest.NewMemory(t, rng)
	for form := range 4 {
		op := m.GroupedMatMul(device.GroupedMatMul{TransB: form%2 == 1, Accumulate: form >= 2},
			device.BF16, []int{groupedTile}, 64, 128, true)
		general := misaligned(m, op).(*device.GroupedMatMul)
		if !launchesKernel(op, "aligned") || launchesKernel(general, "aligned") {
			t.Fatal("the alignment does not select the kernel")
		}
		if err := run(general, schedules[0], 0); err != nil {
			t.Fatal(err)
		}
		want := bytes.Clone(optest.Bytes(general.C))
		check := func(got, _ device.Op) error {
			if !bytes.Equal(optest.Bytes(got.(*device.GroupedMatMul).C), want) {
				return fmt.Errorf("%s: the two kernels differ", device.Format(op))
			}
			return nil
		}
		if err := verifyWithCheck(rng, op, check); err != nil {
			t.Error(err)
		}
	}
}

// writeNF4Work records the instructions per weight of the aligned kernels, and of the general ones, which a misaligned
// B selects without slowing them.
func writeNF4Work(t *testing.T, w io.Writer) {
	const n, k, maxAt16Rows = groupedTile, 4096, 9
	fmt.Fprintf(w, "\nA dense NF4 GEMM of %d x %d weights\n", n, k)
	m := optest.NewMemory(t, optest.Rand(t))
	for _, transB := range []bool{true, false} {
		for _, rows := range []int{16, groupedTile} {
			op := m.GroupedMatMul(device.GroupedMatMul{TransB: transB}, device.BF16, []int{rows}, n, k, true)
			op.Absmax = m.Normal(device.BF16, int(op.Absmax.Len), 1, 0.3)
			count := func() float64 {
				var work ptx.Stats
				if err := execute(op, ptx.Launch{Limit: 1 << 22, Stats: &work}, interpreted); err != nil {
					t.Fatal(err)
				}
				launches, _ := Lower(op)
				perWeight := float64(work.LaneInstructions) / (n * k)
				writeWork(w, &work, fmt.Sprintf("%s, %d rows: %.1f lane instructions per weight", launches[0].Kernel, rows, perWeight))
				return perWeight
			}
			aligned := count()
			op.B = misaligned(m, op).(*device.GroupedMatMul).B
			if general := count(); aligned >= general || rows == 16 && aligned > maxAt16Rows {
				t.Errorf("%s: %.1f lane instructions per weight, against %.1f in the general kernel", device.Format(op), aligned, general)
			}
		}
	}
}
