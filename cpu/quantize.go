//go:build cgo && (amd64 || arm64)

package cpu

// #include "quantize.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bind((*kernels).quantize)
	bind((*kernels).dequantize)
}

func (k *kernels) quantize(o *device.Quantize) bool {
	args := C.gk_quantize_args{
		src: floatsAt(o.Src), base: o.Base.Pointer(), dst: (*C.uint8_t)(o.Dst.Pointer()), n: C.int64_t(o.N), bits: C.int(o.Bits),
	}
	return k.run(C.gk_op_quantize, o.Base.Type, &args)
}

func (k *kernels) dequantize(o *device.Dequantize) bool {
	args := C.gk_dequantize_args{
		src: (*C.uint8_t)(o.Src.Pointer()), dst: o.Dst.Pointer(), n: C.int64_t(o.N), parts: C.int64_t(o.Parts),
		bits: C.int(o.Bits), accumulate: flag(o.Accumulate),
	}
	return k.run(C.gk_op_dequantize, o.Dst.Type, &args)
}
