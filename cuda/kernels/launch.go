package kernels

import (
	"math"
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

// Launch describes one kernel launch.
type Launch struct {
	Kernel      string    // entry point, such as "add_rms_norm_bf16"
	Grid, Block [3]uint32 // blocks per grid, and threads per block
	Shared      uint32    // bytes of dynamic shared memory
	Args        []byte    // the kernel's one parameter, a packed struct
}

// maxGrid is CUDA's limit on the number of blocks in a grid's x dimension.
const maxGrid = math.MaxInt32

// launch1D returns a launch with a one-dimensional grid and block.
func launch1D(kernel string, blocks, threads uint32, args []byte) Launch {
	return Launch{Kernel: kernel, Grid: [3]uint32{blocks, 1, 1}, Block: [3]uint32{threads, 1, 1}, Args: args}
}

// ceilDiv returns n/per, rounded up. It saturates at MaxUint32, so that Lower can reject an oversized grid.
func ceilDiv(n, per int) uint32 {
	return uint32(min((int64(n)+int64(per)-1)/int64(per), math.MaxUint32))
}

// packArgs returns the raw bytes of a kernel's argument struct, whose layout must match the CUDA struct.
func packArgs[A any](args A) []byte {
	return append([]byte(nil), unsafe.Slice((*byte)(unsafe.Pointer(&args)), unsafe.Sizeof(args))...)
}

// addr returns an operand's device address, or 0 if the operand is absent.
func addr(t device.Tensor) uint64 { return uint64(t.Addr) }

// aligned returns 1 if all tensors start at 16-byte boundaries, which vector accesses require, and 0 otherwise. Absent
// operands count as aligned.
func aligned(ts ...device.Tensor) uint32 {
	for _, t := range ts {
		if t.Addr%16 != 0 {
			return 0
		}
	}
	return 1
}

// flag converts a bool to a kernel argument of 0 or 1.
func flag(yes bool) uint32 {
	if yes {
		return 1
	}
	return 0
}
