//go:build cu && cgo && linux && amd64

package witness

// #include <dlfcn.h>
// #include <stdlib.h>
// #include "slots.h"
// #cgo CFLAGS: -std=gnu23
// #cgo LDFLAGS: -ldl
//
// CUresult cuInit(unsigned flags);
// CUresult cuFuncSetAttribute(CUfunction function, int attribute, int value);
import "C"

import (
	"fmt"
	"unsafe"

	"gorgonia.org/cu"
)

// Compile-time check that cu.Function holds nothing but the driver's handle.
var _ = [1]struct{}{}[unsafe.Sizeof(cu.Function{})-unsafe.Sizeof(C.CUfunction(nil))]

// Simulate directs the binding to a function table, a *gofsdp_driver in C, and initializes the driver. The
// table must stay valid until the process exits.
func Simulate(table unsafe.Pointer) error {
	if name := C.witness_simulate((*C.gofsdp_driver)(table)); name != nil {
		return fmt.Errorf("witness: cuda.h declares no %s, which our table has", C.GoString(name))
	}
	return initialise()
}

// Open directs the binding to the driver library at path, and initializes the driver.
func Open(path string) error {
	name := C.CString(path)
	defer C.free(unsafe.Pointer(name))
	library := C.dlopen(name, C.RTLD_NOW|C.RTLD_LOCAL)
	if library == nil {
		return fmt.Errorf("witness: %s", C.GoString(C.dlerror()))
	}
	if C.witness_open(library) == 0 {
		return fmt.Errorf("witness: %s has none of the driver's functions", path)
	}
	return initialise()
}

func initialise() error {
	if r := C.cuInit(0); r != 0 {
		return fmt.Errorf("witness: cuInit says %d", int(r))
	}
	return nil
}

// optInSharedMemory raises a kernel's dynamic shared memory limit. It is the only call that our kernels
// need and the binding lacks. It relies on cu.Function being just the driver's handle.
func optInSharedMemory(f cu.Function, shared int) error {
	const maxDynamicShared = 8 // CUfunction_attribute
	if r := C.cuFuncSetAttribute(*(*C.CUfunction)(unsafe.Pointer(&f)), maxDynamicShared, C.int(shared)); r != 0 {
		return fmt.Errorf("witness: %d bytes of shared memory: cuFuncSetAttribute says %d", shared, int(r))
	}
	return nil
}

// Missed returns the name of the last function that was called through an empty slot, or "".
func Missed() string {
	if C.cu_missed < 0 {
		return ""
	}
	names := unsafe.Slice((**C.char)(unsafe.Pointer(&C.cu_names)), int(C.cu_count))
	return C.GoString(names[C.cu_missed])
}
