//go:build cgo && (amd64 || arm64)

package cpu

import (
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
)

// The random cases cover only some variants in a run, and few are large enough to use the pool.
func TestQuantizationVariantsMatchReference(t *testing.T) {
	const n = 67 * device.QuantGroup // above ALONE of ops.c, and not divisible among the threads
	rng := optest.Rand(t)
	memory := optest.NewMemory(t, rng)
	var ops []device.Op
	for _, bits := range []int{8, 4} {
		ops = append(ops, memory.Quantize(device.F32, n, bits, false))
		for _, typ := range []device.DType{device.F32, device.BF16} {
			ops = append(ops, memory.Quantize(typ, n, bits, true),
				memory.Dequantize(typ, n, bits, 1+rng.IntN(3), false), memory.Dequantize(typ, n, bits, 1+rng.IntN(3), true))
		}
	}
	checkExact(t, memory, 3, ops...)
}

func TestNonTemporalDequantize(t *testing.T) {
	const n = 4 << 20 / 4 // PAST of vec.h, in fp32
	memory := optest.NewMemory(t, optest.Rand(t))
	checkExact(t, memory, 1, memory.Dequantize(device.F32, n, 8, 1, false))
}

// checkExact requires that ops give the bits of their references at every level.
func checkExact(t *testing.T, memory optest.Memory, threads int, ops ...device.Op) {
	t.Helper()
	var machines []*kernels
	for _, isa := range levels() {
		machines = append(machines, pool(t, threads, isa))
	}
	for _, op := range ops {
		want := memory.Clone(op)
		want.Reference()
		for _, k := range machines {
			got := memory.Clone(op)
			if err := k.Run(got); err != nil {
				t.Fatal(err)
			}
			if err := optest.Compare(got, want, nil); err != nil {
				t.Errorf("%v: %s: %v", k.isa(), device.Format(op), err)
			}
		}
	}
}
