//go:build cgo && (amd64 || arm64)

package cpu

// #include "lora.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bind((*kernels).scale)
	bind((*kernels).dequantizeNF4)
}

func (k *kernels) scale(o *device.Scale) bool {
	args := C.gk_scale_args{x: o.X.Pointer(), n: C.int64_t(o.N), factor: C.float(o.Factor)}
	return computed(o.X) && k.run(C.gk_op_scale, o.X.Type, &args)
}

func (k *kernels) dequantizeNF4(o *device.DequantizeNF4) bool {
	args := C.gk_dequantize_nf4_args{
		codes: intsAt(o.Codes), absmax: o.Absmax.Pointer(), dst: o.Dst.Pointer(), n: C.int64_t(o.N), dtype_absmax: ctype(o.Absmax.Type),
	}
	return computed(o.Dst) && k.run(C.gk_op_dequantize_nf4, o.Dst.Type, &args)
}
