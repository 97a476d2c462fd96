// Package nf4 converts weights to and from 4-bit NormalFloat (Dettmers et al., arXiv
// 2305.14314) in bitsandbytes' layout.
//
// A matrix is flattened row-major into blocks of BlockLen weights; the last may be short.
// A block stores its largest magnitude (absmax) and a 4-bit code per weight. The first
// weight of a byte takes the high nibble. Every slice here must begin at a block boundary.
package nf4

import "math"

// BlockLen is the number of weights that share an absmax.
const BlockLen = 64

// values are the weights that the codes stand for, in units of absmax.
var values = [16]float32{
	-1, -0.6961928, -0.52507305, -0.3949175, -0.28444138, -0.18477343, -0.091050036, 0,
	0.0795803, 0.1609302, 0.2461123, 0.33791524, 0.44070983, 0.562617, 0.72295684, 1,
}

// zero is the code of 0.
const zero = 7

// midpoints[c] separates code c from the next one.
var midpoints = func() (m [16]float32) {
	for i := range 15 {
		m[i] = (values[i] + values[i+1]) / 2
	}
	m[15] = math.MaxFloat32
	return m
}()

// binsPerUnit divides [-1,1] so finely that three adjacent bins hold at most one midpoint.
const binsPerUnit = 64

// lowestCode is, for each bin, the code at the start of the bin before it.
var lowestCode = func() (codes [256]byte) {
	for bin := range codes {
		for midpoints[codes[bin]] < float32(bin-1)/binsPerUnit-1 {
			codes[bin]++
		}
	}
	return codes
}()

// nearest returns the code nearest to x in [-1,1]. Ties round down. It has no branches,
// which random weights would mispredict.
func nearest(x float32) byte {
	code := lowestCode[byte(int32((x+1)*binsPerUnit))]
	return code + byte(math.Float32bits(midpoints[code%16]-x)>>31)
}

// Blocks returns the number of blocks of n weights.
func Blocks(n int) int { return (n + BlockLen - 1) / BlockLen }

// Quantize fills (len(x)+1)/2 bytes of codes and Blocks(len(x)) elements of absmax. A
// weight that is not finite makes its block's absmax so too.
func Quantize(codes []byte, absmax, x []float32) {
	for b := range Blocks(len(x)) {
		block := x[b*BlockLen : min((b+1)*BlockLen, len(x))]
		var bits uint32 // magnitudes have the order of their bits
		for _, w := range block {
			bits = max(bits, math.Float32bits(w)&^(1<<31))
		}
		absmax[b] = math.Float32frombits(bits)
		inverse := 1 / max(absmax[b], 1e-38) // finite, so that a zero block gets the code of 0
		// The conversions prevent a fused multiply-add, which would move ties.
		for i := 0; i < len(block); i += 2 {
			low := byte(zero)
			if i+1 < len(block) {
				low = nearest(float32(block[i+1] * inverse))
			}
			codes[(b*BlockLen+i)/2] = nearest(float32(block[i]*inverse))<<4 | low
		}
	}
}

// Dequantize fills x from the results of Quantize.
func Dequantize(x []float32, codes []byte, absmax []float32) {
	for i := range x {
		x[i] = values[codes[i/2]>>(4-i%2*4)&15] * absmax[i/BlockLen]
	}
}

// Round replaces x by the values that it has after quantization.
func Round(x []float32) {
	var codes [BlockLen / 2]byte
	var absmax [1]float32
	for at := 0; at < len(x); at += BlockLen {
		block := x[at:min(at+BlockLen, len(x))]
		Quantize(codes[:], absmax[:], block)
		Dequantize(block, codes[:], absmax[:])
	}
}
