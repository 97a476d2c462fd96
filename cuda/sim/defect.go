//go:build sim && cgo && linux

package sim

import "strings"

// Defect makes a device compute wrong results, fail or hang, to test the checks that should
// notice and the fallbacks. The zero value is a healthy device.
type Defect struct {
	// Every occurrence of Instruction in the PTX that the device loads is compiled as Replacement.
	Instruction, Replacement string
	// GEMM adds 1 to the last element of every product of cuBLAS and cuBLASLt, or 2¹⁶ to the first of an integer one.
	GEMM bool
	// NoIntegerGEMM makes cuBLASLt's heuristic find no algorithm for integers.
	NoIntegerGEMM bool
	// Collective names an NCCL function, such as ncclAllReduce or ncclRecv. One bit of the last
	// element that the device receives from it is flipped.
	Collective string
	// Capture is where every graph fails: at its "begin", its second "node", its "end", or to "instantiate".
	Capture string
	// HiddenBytes of memory are reported as free, but cannot be allocated.
	HiddenBytes uint64
	// HangAfterSends, if positive, is the number of a communicator's sends that complete.
	HangAfterSends int64
}

func (d Defect) refuseCapture(stage string) error {
	if d.Capture != stage {
		return nil
	}
	return refuse(StreamCaptureUnsupported, "a planted fault at a graph's %s", stage)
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
