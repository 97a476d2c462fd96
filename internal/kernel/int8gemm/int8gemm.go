// Package int8gemm lays out a device.MatMulInt8 for cuBLASLt's integer GEMM. That computes only A·Bᵀ,
// needs sides of B that are multiples of 4, and writes unscaled int32 sums. So a GPU handles C in chunks of
// columns, which bound the scratch memory: it packs a chunk's weights if necessary, multiplies, and rescales.
package int8gemm

import (
	"fmt"

	"github.com/gofsdp/gofsdp/device"
)

const (
	// minRows is the height to which A is padded. cuBLASLt documents no minimum, but PyTorch rejects 16 rows or fewer.
	minRows = 32
	// columnStep divides the first column of every chunk, so that no chunk splits a Hadamard block or a typical GEMM tile.
	columnStep = 128
	// maxScratchLen is 64 MiB. At 32,768 rows, chunks still have several hundred columns, and are compute-bound.
	maxScratchLen = 16 << 20
)

// RescaleKernel is the prefix of the kernels that read a chunk's sums. The chunk's GEMM runs just before one.
const RescaleKernel = "rescale_int8"

// NoAlgorithmError reports that a GPU cannot run a MatMulInt8. The GPU remains usable.
type NoAlgorithmError struct {
	M, N, K int
	GPU     string
}

func (e *NoAlgorithmError) Error() string {
	return fmt.Sprintf("cuBLASLt has no algorithm for an integer GEMM of %d × %d × %d on %s", e.M, e.N, e.K, e.GPU)
}

// Layout lists the GEMMs of a MatMulInt8: Sums = A·Bᵀ for each chunk.
type Layout struct {
	Rows, Terms int           // M and K with their padding
	A           device.Tensor // [Rows,Terms] codes
	PadsA       bool          // A is a copy in scratch
	Chunks      []Chunk
}

// Chunk is a range of C's columns. All chunks use the same scratch memory.
type Chunk struct {
	First, Columns int
	Width          int           // Columns with its padding
	B              device.Tensor // [Width,Terms] codes
	Packed         bool          // B is a transposed or padded copy in scratch
	Sums           device.Tensor // [Rows,Width]
}

// scratchParts returns the scratch words of a padded A, and those of each column. The former are reserved
// for any M, because the engine may run an operation on fewer rows than it was planned for.
func scratchParts(o *device.MatMulInt8) (paddedA, perColumn int) {
	words, perColumn := ceilDiv(o.K, 4), max(o.M, minRows)
	if needsPacking(o, o.N) {
		perColumn += words
	}
	return minRows * words, perColumn
}

func needsPacking(o *device.MatMulInt8, columns int) bool {
	return !o.TransB || o.K%4 != 0 || columns%4 != 0
}

// chunkWidth returns the width of the fewest equal chunks that fit scratchLen words, or else the smallest width.
func chunkWidth(o *device.MatMulInt8, scratchLen int) int {
	paddedA, perColumn := scratchParts(o)
	steps, fitting := ceilDiv(o.N, columnStep), max((scratchLen-paddedA)/perColumn/columnStep, 1)
	return ceilDiv(steps, ceilDiv(steps, fitting)) * columnStep
}

// ScratchLen returns the elements that a plan gives o.Scratch.
func ScratchLen(o *device.MatMulInt8) int {
	paddedA, perColumn := scratchParts(o)
	return paddedA + perColumn*chunkWidth(o, maxScratchLen)
}

// Split returns the layout with the fewest chunks that o.Scratch allows. It has none if that is too small.
func Split(o *device.MatMulInt8) Layout { return SplitInto(nil, o) }

// SplitInto is Split for a caller that provides memory for the chunks.
func SplitInto(chunks []Chunk, o *device.MatMulInt8) Layout {
	paddedA, perColumn := scratchParts(o)
	width, words := chunkWidth(o, int(o.Scratch.Len)), ceilDiv(o.K, 4)
	l := Layout{Rows: max(o.M, minRows), Terms: 4 * words, A: o.A, PadsA: o.M < minRows, Chunks: chunks[:0]}
	if paddedA+perColumn*width > int(o.Scratch.Len) {
		return l
	}
	if l.PadsA {
		l.A = slice(o.Scratch, 0, paddedA)
	}
	for first := 0; first < o.N; first += width {
		n := min(width, o.N-first)
		c := Chunk{First: first, Columns: n, Width: 4 * ceilDiv(n, 4), Packed: needsPacking(o, n)}
		c.Sums = slice(o.Scratch, paddedA, l.Rows*c.Width)
		if c.Packed {
			c.B = slice(o.Scratch, paddedA+l.Rows*width, c.Width*words)
		} else {
			c.B = slice(o.B, first*words, n*words)
		}
		l.Chunks = append(l.Chunks, c)
	}
	return l
}

func slice(t device.Tensor, first, n int) device.Tensor { return t.Slice(int64(first), int64(n)) }

func ceilDiv(n, per int) int { return (n + per - 1) / per }
