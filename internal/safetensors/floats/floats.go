// Package floats converts between float32 and the floating-point types of safetensors files.
package floats

import (
	"encoding/binary"
	"math"
	"sync"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/kernel/simd"
	"github.com/gofsdp/gofsdp/internal/safetensors"
)

// le is the order of bytes in a file.
var le = binary.LittleEndian

// Readable tells whether Decode knows the type.
func Readable(typ safetensors.DType) bool {
	return typ == safetensors.F32 || typ == safetensors.BF16 || typ == safetensors.F16
}

// Decode converts len(dst) little-endian numbers of src; all conversions are
// exact. Eight at a time, from whole words, it is about as fast as memory; a
// plain loop is a third of that.
func Decode(dst []float32, src []byte, typ safetensors.DType) {
	switch typ {
	case safetensors.F32:
		for ; len(dst) >= 8 && len(src) >= 32; dst, src = dst[8:], src[32:] {
			dst[0], dst[1] = float32s(le.Uint64(src))
			dst[2], dst[3] = float32s(le.Uint64(src[8:]))
			dst[4], dst[5] = float32s(le.Uint64(src[16:]))
			dst[6], dst[7] = float32s(le.Uint64(src[24:]))
		}
		for i := range dst {
			dst[i] = math.Float32frombits(le.Uint32(src[4*i:]))
		}
	case safetensors.BF16: // the upper half of a float32
		if simd.Available {
			simd.WidenBF16(dst, src)
			return
		}
		for i := range dst {
			dst[i] = math.Float32frombits(uint32(le.Uint16(src[2*i:])) << 16)
		}
	case safetensors.F16:
		table := halves()
		src = src[:2*len(dst)]
		for i := range dst {
			dst[i] = table[le.Uint16(src[2*i:])]
		}
	}
}

// float32s are the two numbers of a word, the lower half first.
func float32s(w uint64) (low, high float32) {
	return math.Float32frombits(uint32(w)), math.Float32frombits(uint32(w >> 32))
}

// halves holds every binary16: looking them up is three times as fast as
// converting.
var halves = sync.OnceValue(func() *[1 << 16]float32 {
	var table [1 << 16]float32
	for h := range table {
		table[h] = fromHalf(uint16(h))
	}
	return &table
})

// fromHalf converts IEEE 754 binary16; it is exact.
func fromHalf(h uint16) float32 {
	sign := uint32(h&0x8000) << 16
	exp, frac := uint32(h>>10&0x1f), uint32(h&0x3ff)
	switch exp {
	case 0x1f:
		return math.Float32frombits(sign | 0x7f800000 | frac<<13)
	case 0:
		f := float32(frac) / (1 << 24)
		return math.Float32frombits(math.Float32bits(f) | sign)
	}
	return math.Float32frombits(sign | (exp+112)<<23 | frac<<13)
}

// Encode writes src to dst, little-endian, as F32 or, rounded, as BF16.
func Encode(dst []byte, src []float32, typ safetensors.DType) {
	if typ == safetensors.BF16 {
		dst = dst[:2*len(src)]
		for i, v := range src {
			le.PutUint16(dst[2*i:], device.ToBF16(v))
		}
		return
	}
	dst = dst[:4*len(src)]
	for i, v := range src {
		le.PutUint32(dst[4*i:], math.Float32bits(v))
	}
}
