//go:build sim && cgo && linux

package sim

import "strings"

// Defect makes a device compute wrong results without any error, to test the checks that should
// notice. The zero value is a healthy device.
type Defect struct {
	// Every occurrence of Instruction in the PTX that the device loads is compiled as Replacement.
	Instruction, Replacement string
	// GEMM adds 1 to the last element of every product of cuBLAS and cuBLASLt.
	GEMM bool
	// Collective names an NCCL function, such as ncclAllReduce or ncclRecv. One bit of the last
	// element that the device receives from it is flipped.
	Collective string
}

func (d Defect) miscompile(ptx string) string {
	if d.Instruction == "" {
		return ptx
	}
	return strings.ReplaceAll(ptx, d.Instruction, d.Replacement)
}

func (d Defect) corruptProduct(product []float32) {
	if d.GEMM {
		product[len(product)-1]++
	}
}

func (d Defect) corruptReceived(call string, received span) {
	if call != d.Collective {
		return
	}
	if data, err := received.bytes(); err == nil && len(data) > 0 {
		data[len(data)-1] ^= 1
	}
}
