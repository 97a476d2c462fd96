package predict

import (
	"strings"

	"github.com/gofsdp/gofsdp/device"
)

// This file prices the CUDA kernels that have too few thread blocks to reach the roofline.

// The assumed clocks of a GPU, in Hz. Under the GEMMs of training, its power limit holds an L4 at 0.9 to 1.15 GHz.
const trainingClock, generationClock = 1.1e9, 1.5e9

func (m *costModel) clock() float64 {
	if !m.throttled && m.generates {
		return generationClock
	}
	return trainingClock
}

// f32AttentionSeconds prices attention in f32, whose kernels give each query a warp. It is 0 for other
// operations. The count is that of the vision kernel on sm_89; the text kernels have the same loop.
func (m *costModel) f32AttentionSeconds(op device.Op, flops int64) float64 {
	const instructionsPerKey, schedulersPerSM = 61, 4
	headSize := 0
	switch o := op.(type) {
	case *device.AttentionBidirectional:
		headSize = o.HeadSize
	case *device.AttentionBidirectionalBackward:
		headSize = o.HeadSize
	case *device.Attention:
		headSize = o.HeadSize
	case *device.AttentionBackward:
		headSize = o.HeadSize
	}
	if headSize == 0 || m.plan.Type == device.BF16 {
		return 0
	}
	return float64(flops) / float64(4*headSize) * instructionsPerKey / (schedulersPerSM * float64(m.sms()) * m.clock())
}

// skinnyFactor is 2 for an adapter's GEMMs, whose rank fills only a part of a tile, and otherwise 1.
func (m *costModel) skinnyFactor(op device.Op) float64 {
	const tile = 128
	if o, ok := op.(*device.MatMul); ok && m.plan.Adapter != nil && (min(o.N, o.K) < tile || o.TransA && o.M < tile) {
		return 2
	}
	return 1
}

// smCounts are the streaming multiprocessors of GPU models, from NVIDIA's data sheets.
var smCounts = map[string]int{
	"L4": 58, "A10G": 80, "L40S": 142, "A100": 108, "H100": 132, "H200": 132, "B200": 148,
	"H100 PCIe": 114, "GeForce RTX 4090": 128, "GeForce RTX 5090": 170,
}

// sms returns the GPU's number of SMs. If the profile has none, it goes by the name, and treats an unknown model as an L4.
func (m *costModel) sms() int {
	if m.hw.SMs > 0 {
		return m.hw.SMs
	}
	name := strings.TrimPrefix(m.hw.GPU, "NVIDIA ")
	if end := strings.IndexAny(name, " -"); end >= 0 && smCounts[name] == 0 {
		name = name[:end]
	}
	if n, ok := smCounts[name]; ok {
		return n
	}
	return smCounts["L4"]
}

func ceilDiv(a, b int) int { return (a + b - 1) / b }

// paddedFLOPs returns the FLOPs of a grouped GEMM without TransA, whose warps compute 64 rows each.
func (m *costModel) paddedFLOPs(o *device.GroupedMatMul) int64 {
	const warpRows, tileColumns = 64, 128
	rows, columns := o.M+warpRows/2*min(o.Groups, o.M), o.N // on average, half of an expert's last warp is padding
	if o.Groups == 1 {
		wave := tileColumns * m.sms() // SMs without a tile are idle
		rows, columns = ceilDiv(o.M, warpRows)*warpRows, ceilDiv(o.N, wave)*wave
	}
	return 2 * int64(rows) * int64(columns) * int64(o.K)
}

// The instructions that a warp of each delta rule kernel issues per row, at head size 128 on sm_89.
const (
	forwardInstructions = 213
	valuesInstructions  = 198
	keysInstructions    = 410
	// gatesCycles is the latency of a row in the last backward kernel, which has one warp per head.
	gatesCycles = 130
)

// deltaRuleSeconds prices the delta rule's kernels, which use no tensor cores and run a sequence's
// rows in order. It is 0 for other operations.
func (m *costModel) deltaRuleSeconds(op device.Op) float64 {
	const resident = 3 // blocks per SM
	switch o := op.(type) {
	case *device.DeltaRule:
		return m.serialPass(o.SeqLen*forwardInstructions, o.Seqs*o.ValueHeads, o.KeySize, o.ValueSize, resident)
	case *device.DeltaRuleDecode:
		seqs := min(o.Rows, o.Slots)
		return m.serialPass(ceilDiv(o.Rows, seqs)*forwardInstructions, seqs*o.ValueHeads, o.KeySize, o.ValueSize, resident)
	case *device.DeltaRuleBackward:
		heads, keysResident := o.Seqs*o.ValueHeads, resident
		if o.QKV.Type != device.BF16 {
			keysResident = 2
		}
		values := m.serialPass(o.SeqLen*valuesInstructions, heads, o.KeySize, o.ValueSize, resident)
		keys := m.serialPass(o.SeqLen*keysInstructions, heads, o.ValueSize, o.KeySize, keysResident)
		// The scratch is assumed to miss the L2 cache. It holds r, which is as large as U; dq and
		// dk; and a state for every 64 rows.
		inputs := o.QKV.Bytes() + o.DOut.Bytes()
		r := o.U.Bytes()
		dk := 4 * int64(heads*o.SeqLen*o.KeySize)
		states := dk * int64(o.ValueSize) / 64
		transfer := func(bytes int64) float64 { return float64(bytes) / m.hw.MemoryBandwidth.Value }
		rows, gates := transfer(2*(o.QKV.Bytes()+r+dk)), float64(o.SeqLen*gatesCycles)/m.clock()
		return max(values, transfer(inputs+r)) + max(keys, transfer(2*(inputs+2*r+2*dk+states))) + rows + gates
	}
	return 0
}

// serialPass prices a kernel with one block for every 32 columns of each head's height × width state.
// A block has one warp on each of its SM's schedulers, which issue one instruction per cycle, or half
// as many for a lone warp. Blocks run in waves of resident per SM.
func (m *costModel) serialPass(instructions, heads, height, width, resident int) float64 {
	perSM := ceilDiv(heads*ceilDiv(width, 32), m.sms())
	if perSM%resident == 1 {
		perSM++
	}
	if height <= 32 { // larger ones are padded to 128
		instructions /= 4
	}
	return float64(perSM*instructions) / m.clock()
}
