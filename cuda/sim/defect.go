//go:build sim && cgo && linux

package sim

import (
	"os"
	"strings"
)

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
	// PeerAccess makes every collective hang, unless NCCL_P2P_DISABLE is 1.
	PeerAccess bool
	// NVLS makes every communicator fail to initialize, unless NCCL_NVLS_ENABLE is 0.
	NVLS bool
	// FaultAtGEMM, if positive, is the number of the GEMM of a cuBLAS handle, from 1, just before which the device
	// faults with an illegal address. So cuBLAS sees the sticky error before any driver call does.
	FaultAtGEMM int
	// BLASKernelBytes of memory are taken by the first cublasCreate. If fewer are free, it takes those and
	// returns CUBLAS_STATUS_NOT_INITIALIZED, which does not name the cause.
	BLASKernelBytes uint64
}

// countGEMM implements Defect.FaultAtGEMM.
func (h *blas) countGEMM() {
	h.gemms++
	if h.gemms == h.ctx.device.Defect.FaultAtGEMM {
		h.ctx.recordFault("an earlier stream", "a kernel", refuse(IllegalAddress, "a planted fault"))
	}
}

// loadBLASKernels implements Defect.BLASKernelBytes.
func (d *device) loadBLASKernels() error {
	loaded := min(d.Defect.BLASKernelBytes-d.blasKernels, d.Memory-d.used)
	d.take(loaded)
	d.blasKernels += loaded
	if d.blasKernels < d.Defect.BLASKernelBytes {
		return decline(BLASNotInitialized, "a planted lack of memory for cuBLAS's kernels")
	}
	return nil
}

// hangs implements Defect.PeerAccess and Defect.HangAfterSends.
func (c *comm) hangs(call string) bool {
	d := &c.ctx.device.Defect
	if d.PeerAccess && os.Getenv("NCCL_P2P_DISABLE") != "1" {
		return true
	}
	return d.HangAfterSends > 0 && call == "ncclRecv" && c.sends.Add(1) > d.HangAfterSends
}

func (d Defect) refuseNVLS() error {
	if !d.NVLS || os.Getenv("NCCL_NVLS_ENABLE") == "0" {
		return nil
	}
	return deny(NCCLUnhandledCudaError, "a planted failure to bind NVLink SHARP (NVLS) Multicast memory")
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
