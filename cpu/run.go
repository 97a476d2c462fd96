//go:build cgo && (amd64 || arm64)

package cpu

/*
#cgo noescape gk_run
#cgo nocallback gk_run
#include "ops.h"
*/
import "C"

import (
	"math"
	"reflect"
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

// bindings holds the function that calls each operation's C kernel. Each family's file adds its own.
var bindings = map[reflect.Type]func(*kernels, device.Op) (bool, error){}

// bind registers the binding of operation O, which reports whether a kernel ran.
func bind[O device.Op](call func(*kernels, O) bool) {
	bindings[reflect.TypeFor[O]()] = func(k *kernels, op device.Op) (bool, error) { return call(k, op.(O)), nil }
}

// bindIndexed is bind for a binding that first validates index operands.
func bindIndexed[O device.Op](call func(*kernels, O) (bool, error)) {
	bindings[reflect.TypeFor[O]()] = func(k *kernels, op device.Op) (bool, error) { return call(k, op.(O)) }
}

// Run implements device.Executor: one cgo call for an operation, no allocation. An operation on types
// for which there is no kernel, or for which the scratch is too small, runs its Reference.
func (k *kernels) Run(op device.Op) error {
	call, ok := bindings[reflect.TypeOf(op)]
	if !ok {
		op.Reference()
		return nil
	}
	ran, err := call(k, op)
	if !ran && err == nil {
		op.Reference()
	}
	return err
}

// Close implements device.Executor.
func (k *kernels) Close() error { k.close(); return nil }

// run calls the kernel of an operation for operands of type t. It says whether it ran.
func (k *kernels) run[A any](op C.int, t device.DType, args *A) bool {
	return C.gk_run(k.ctx, op, ctype(t), unsafe.Pointer(args)) == 0
}

func ctype(t device.DType) C.int {
	if t == device.BF16 {
		return C.GK_BF16
	}
	return C.GK_F32
}

// computed says whether kernels take the tensor's type.
func computed(t device.Tensor) bool { return t.Type == device.F32 || t.Type == device.BF16 }

// single says whether kernels take a statistic's type, or it is absent.
func single(t device.Tensor) bool { return t.Type == device.F32 || t.Absent() }

func floatsAt(t device.Tensor) *C.float { return (*C.float)(t.Pointer()) }
func intsAt(t device.Tensor) *C.int32_t { return (*C.int32_t)(t.Pointer()) }
func flag(b bool) C.int {
	if b {
		return 1
	}
	return 0
}

// inside returns an error where an element is not from low to high: kernels trust what they index by.
func inside(op, operand string, t device.Tensor, low, high int) error {
	high = min(high, math.MaxInt32)
	for i, x := range t.I32() {
		if int(x) < low || int(x) > high {
			return &device.IndexError{Op: op, Operand: operand, Index: i, Value: x, Low: int32(low), High: int32(high)}
		}
	}
	return nil
}
