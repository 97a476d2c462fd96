//go:build cgo && (amd64 || arm64)

package cpu

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/testutil/optest"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
)

// levels are those of this machine.
func levels() (all []ISA) {
	for isa := Generic; isa <= Detect(); isa++ {
		all = append(all, isa)
	}
	return all
}

// pool returns kernels that end with the test.
func pool(t testing.TB, threads int, isa ISA) *kernels {
	t.Helper()
	k, err := newPool(threads, isa)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.close)
	return k
}

// restore copies the operands of from into its clone op. That is cheaper than a new clone, which maps memory.
func restore(op, from device.Op) {
	sources := device.Operands(from)
	for i, o := range device.Operands(op) {
		copy(optest.Bytes(*o.T), optest.Bytes(*sources[i].T))
	}
}

func TestEveryOperationHasABinding(t *testing.T) {
	for _, op := range device.Ops() {
		if bindings[reflect.TypeOf(op)] == nil {
			t.Errorf("%s has no C kernel; call bind in its family's file", device.Name(op))
		}
	}
}

// hasProducts says whether an operation multiplies matrices with the bf16 dot product where there is one.
func hasProducts(op device.Op) bool {
	switch op.(type) {
	case *device.MatMul, *device.GroupedMatMul, *device.Attention, *device.AttentionBackward,
		*device.AttentionBidirectional, *device.AttentionBidirectionalBackward:
		return true
	}
	return false
}

func TestEveryOperationIsItsReferenceAndTheSameAtEveryLevelAndNumberOfThreads(t *testing.T) {
	rng := optest.Rand(t)
	type machine struct {
		name string
		isa  ISA
		*kernels
	}
	var machines []machine
	fewest, emulated := 1, os.Getenv("GOFSDP_EMULATED") != ""
	if emulated && !testtier.IsFull() {
		fewest = 3 // all platforms share the code that divides the work
	}
	for _, isa := range levels() {
		for threads := fewest; threads <= 3; threads++ {
			machines = append(machines, machine{fmt.Sprintf("%v, %d threads", isa, threads), isa, pool(t, threads, isa)})
		}
	}
	for _, typ := range []device.DType{device.F32, device.BF16} {
		for _, c := range optest.Cases(t, rng, typ) {
			t.Run(fmt.Sprintf("%v/%s", typ, c.Name), func(t *testing.T) {
				if emulated && c.Op.Cost().FLOPs > 20e6 && !strings.HasSuffix(c.Name, "/0") {
					testtier.Full(t) // the generator's first case and its smaller ones run the same kernel
				}
				memory := optest.NewMemory(t, optest.Rand(t))
				want, got := memory.Clone(c.Op), memory.Clone(c.Op)
				want.Reference()
				var first device.Op
				for _, m := range machines {
					restore(got, c.Op)
					if err := m.Run(got); err != nil {
						t.Fatalf("%s: %v", m.name, err)
					}
					if typ == device.BF16 && m.isa == AVX512BF16 && m.threads == 1 && hasProducts(got) {
						first = nil // bf16 products have bits of their own there
					}
					if first == nil {
						first = memory.Clone(got)
						if err := optest.CompareWithinBounds(memory, got, want, c.Op); err != nil {
							t.Errorf("%s: %v", m.name, err)
						}
					} else if err := optest.Compare(got, first, nil); err != nil {
						t.Errorf("%s has other bits: %v", m.name, err)
					}
				}
			})
		}
	}
}
