package predict

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/int8gemm"
)

const (
	// cpuInt8Speedup is a CPU's rate of int8 GEMMs over that of fp32 ones, as measured with AVX2. Profiles do not say
	// whether a CPU has dot products of bytes, which are faster.
	cpuInt8Speedup = 1.7
	// gpuInt8Speedup is the assumed rate of cuBLASLt's integer GEMM over that of bf16. The peak rates have a ratio of 2.
	gpuInt8Speedup = 1.45
	// stridedScaleBytes is the memory sector that a GPU reads for each scale of the weights.
	stridedScaleBytes = 32
)

// streamingKernel prices the launch and the memory traffic of a GPU kernel with little arithmetic.
func (m *costModel) streamingKernel(bytes int) float64 {
	return launchSeconds + float64(bytes)/m.hw.MemoryBandwidth.Value
}

// quantizeInt8Seconds prices the operation's kernels on a GPU, with their launches.
func (m *costModel) quantizeInt8Seconds(op *device.QuantizeInt8) float64 {
	seconds := m.streamingKernel(int(op.Cost().Bytes))
	if !op.ColumnScales.Absent() { // they are first made contiguous
		seconds += m.streamingKernel((stridedScaleBytes + 4) * op.Dim)
	}
	return seconds
}

// matMulInt8Seconds prices the operation's kernels on a GPU, with their launches; see package int8gemm.
func (m *costModel) matMulInt8Seconds(op device.MatMulInt8) (seconds float64) {
	op.M = max(int(math.Round(float64(op.M)*(1-m.occupancy.dropped))), 1)
	var chunks [16]int8gemm.Chunk // enough for most GEMMs
	l := int8gemm.SplitInto(chunks[:], &op)
	if l.PadsA {
		seconds = m.streamingKernel((op.M + l.Rows) * l.Terms)
	}
	result := op.M * int(op.C.Type.Size())
	rescale := 4*op.M + result // bytes per column
	if op.Accumulate {
		rescale += result
	}
	if op.TransB {
		rescale += stridedScaleBytes
	}
	for _, c := range l.Chunks {
		weights, sums := c.Width*l.Terms, 4*l.Rows*c.Width
		if c.Packed {
			seconds += m.streamingKernel(2 * weights)
		}
		arithmetic := 2 * float64(l.Rows) * float64(weights) / (gpuInt8Speedup * m.hw.BF16.Value)
		seconds += max(launchSeconds+arithmetic, m.streamingKernel(l.Rows*l.Terms+weights+sums))
		seconds += m.streamingKernel(rescale * c.Columns)
	}
	return seconds
}
