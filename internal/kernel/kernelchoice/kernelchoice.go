// Package kernelchoice selects among the CUDA kernels of an operation by its shape. The launches and the
// self-test share these rules, so that the self-test runs the kernels that a plan will use.
package kernelchoice

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

const (
	// MinPrefillRun is the shortest run of rows that the prefill kernel takes. It must match MIN_RUN in decode.cu.
	MinPrefillRun = 16
	// minGroupBlocks is half of an L4's 58 SMs.
	minGroupBlocks = 29
	maxGridY       = math.MaxUint16
)

// Prefill reports whether o may have a run for the prefill kernel.
func Prefill(o *device.AttentionDecode) bool {
	longestRun := o.SeqLen
	if !o.Slot.Absent() {
		longestRun *= o.Seqs
	}
	return o.Q.Type == device.BF16 && longestRun >= MinPrefillRun
}

// GroupAttention reports whether o's short runs get one block per KV head, instead of one per row and query
// head. They do unless a full batch would leave most of an L4 idle.
func GroupAttention(o *device.AttentionDecode) bool {
	sequences := o.Seqs
	if !o.Slot.Absent() {
		sequences = min(sequences, o.Slots)
	}
	return o.Q.Type == device.BF16 && o.SeqLen < MinPrefillRun && sequences*o.KVHeads >= minGroupBlocks && o.Seqs*o.SeqLen <= maxGridY
}

// AlignedNF4 reports whether o has a shape for the kernels that decode NF4 in registers: each row of B begins
// a quantization block, and the steps along K and the warps' columns are complete.
func AlignedNF4(o *device.GroupedMatMul) bool {
	const block, warpColumns = 64, 16
	return o.A.Type == device.BF16 && !o.Absmax.Absent() && o.K%block == 0 && (o.N%block == 0 || o.TransB && o.N%warpColumns == 0)
}
