//go:build sim && cgo && linux

package sim

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
)

// Device describes one simulated GPU.
type Device struct {
	Name   string
	Memory uint64 // total bytes
	Taken  uint64 // bytes that a context reserves
	BLAS   uint64 // bytes that each cuBLAS handle reserves

	// Attributes maps a CUdevice_attribute to its value. Querying a missing one fails.
	Attributes map[int]int

	Defect Defect
}

// The CUdevice_attribute values that the simulator itself reads.
const (
	attributeThreadsPerBlock = 1
	attributeBlockX          = 2 // Y and Z follow
	attributeGridX           = 5 // Y and Z follow
	attributeSharedPerBlock  = 8
	attributePCIBus          = 33
	attributePCIDevice       = 34
	attributePCIDomain       = 50
	attributeMajor           = 75
	attributeMinor           = 76
	attributeSharedOptIn     = 97
)

// common holds the attributes that L4 and H200 share. Source: "Technical specifications per compute
// capability" in the CUDA C++ programming guide.
var common = map[int]int{
	attributeThreadsPerBlock: 1024,
	attributeBlockX:          1024,
	attributeBlockX + 1:      1024,
	attributeBlockX + 2:      64,
	attributeGridX:           1<<31 - 1,
	attributeGridX + 1:       65535,
	attributeGridX + 2:       65535,
	attributeSharedPerBlock:  48 << 10,
	attributePCIDomain:       0,
	attributePCIDevice:       0,
	9:                        64 << 10,  // constant memory
	10:                       32,        // warp size
	11:                       1<<31 - 1, // maximum memcpy pitch
	12:                       64 << 10,  // registers per block
	14:                       512,       // texture alignment
	15:                       1,         // copies overlap with kernels
	17:                       0,         // no kernel timeout
	18:                       0,         // not integrated
	19:                       1,         // host memory can be mapped
	20:                       0,         // default compute mode
	31:                       1,         // concurrent kernels
	32:                       1,         // ECC
	35:                       0,         // no TCC driver
	41:                       1,         // unified addressing
	78:                       1,         // stream priorities
	79:                       1,         // caches global memory in L1
	80:                       1,         // caches local memory in L1
	82:                       64 << 10,  // registers per SM
	83:                       1,         // managed memory
	84:                       0,         // not a multi-GPU board
	86:                       0,         // no atomics on host memory
	88:                       0,         // no access to pageable memory
	89:                       1,         // concurrent managed access
	90:                       1,         // preemption
	91:                       1,         // registered memory is usable by its host pointer
	95:                       1,         // cooperative launch
	99:                       1,         // host memory can be registered
	111:                      1 << 10,   // reserved shared memory per block
	115:                      1,         // memory pools
}

// with returns the common attributes merged with more.
func with(more map[int]int) map[int]int {
	all := maps.Clone(common)
	maps.Copy(all, more)
	return all
}

// L4 describes NVIDIA's L4, of compute capability 8.9. Sources: its data sheet, the programming guide's
// compute capability table, and the least memory size in public CUDA start-up logs.
func L4() Device {
	return Device{Name: "NVIDIA L4", Memory: 22560 << 20, Attributes: with(map[int]int{
		attributeMajor:       8,
		attributeMinor:       9,
		attributeSharedOptIn: 99 << 10,
		13:                   2040000,   // SM clock in kHz
		16:                   58,        // multiprocessors
		36:                   6251000,   // memory clock in kHz
		37:                   192,       // memory bus width in bits
		38:                   48 << 20,  // bytes of L2
		39:                   1536,      // threads per SM
		40:                   2,         // copy engines
		81:                   100 << 10, // shared memory per SM
		106:                  24,        // blocks per SM
	})}
}

// H200 describes NVIDIA's H200, of compute capability 9.0. Sources: as for L4, with the memory size from
// nvidia-smi, and the SM count and L2 size from PyTorch.
func H200() Device {
	return Device{Name: "NVIDIA H200", Memory: 143771 << 20, Attributes: with(map[int]int{
		attributeMajor:       9,
		attributeMinor:       0,
		attributeSharedOptIn: 227 << 10,
		13:                   1980000,
		16:                   132,
		36:                   3201000,
		37:                   6144,
		38:                   60 << 20,
		39:                   2048,
		40:                   3,
		81:                   228 << 10,
		106:                  32,
	})}
}

// capability returns major*10 + minor.
func (d *Device) capability() int {
	return 10*d.Attributes[attributeMajor] + d.Attributes[attributeMinor]
}

// bus returns the PCI address of a machine's n-th device.
func (d *Device) bus(n int) string {
	return fmt.Sprintf("%04x:%02x:%02x.0", d.Attributes[attributePCIDomain], d.attribute(attributePCIBus, n), d.Attributes[attributePCIDevice])
}

// busID returns the PCI address in NCCL's format: its hexadecimal digits as one number.
func (d *device) busID() uint64 {
	n, _ := strconv.ParseUint(strings.NewReplacer(":", "", ".", "").Replace(d.bus(d.number)), 16, 64) // the string is always valid hexadecimal
	return n
}

// attribute returns an attribute of the n-th device. By default each device is on its own PCI bus.
func (d *Device) attribute(which, n int) int {
	v, ok := d.Attributes[which]
	if !ok && which == attributePCIBus {
		return 0x31 + 2*n
	}
	return v
}

// has reports whether an attribute is defined.
func (d *Device) has(which int) bool {
	_, ok := d.Attributes[which]
	return ok || which == attributePCIBus
}

// uuid returns the n-th device's UUID.
func (d *Device) uuid(n int) (id [16]byte) {
	copy(id[:], fmt.Sprintf("sim %s", d.Name))
	id[15] = byte(n)
	return id
}
