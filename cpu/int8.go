//go:build cgo && (amd64 || arm64)

package cpu

// #include "int8.h"
import "C"

import (
	syscpu "golang.org/x/sys/cpu"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bind((*kernels).quantizeInt8)
	bind((*kernels).matMulInt8)
}

// hasByteDot reports whether the CPU has a dot product of bytes: AVX-512 VNNI, or NEON's sdot. It is not part of
// an ISA level, because it changes no result.
func hasByteDot() bool { return syscpu.X86.HasAVX512VNNI || syscpu.ARM64.HasASIMDDP }

// useByteDot selects the int8 kernels with or without that instruction. Below AVX-512, x86-64 ignores it.
func (k *kernels) useByteDot(use bool) { k.ctx.byte_dot = flag(use) }

func codesAt(t device.Tensor) *C.int8_t { return (*C.int8_t)(t.Pointer()) }

func (k *kernels) quantizeInt8(o *device.QuantizeInt8) bool {
	args := C.gk_quantize_int8_args{
		x: o.X.Pointer(), column_scales: floatsAt(o.ColumnScales), codes: codesAt(o.Codes), scales: floatsAt(o.Scales),
		rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim), scale_stride: C.int64_t(o.ScaleStride),
	}
	return computed(o.X) && k.run(C.gk_op_quantize_int8, o.X.Type, &args)
}

func (k *kernels) matMulInt8(o *device.MatMulInt8) bool {
	args := C.gk_matmul_int8_args{
		a: codesAt(o.A), b: codesAt(o.B), a_scales: floatsAt(o.AScales),
		b_scales: floatsAt(o.BScales), bias: o.Bias.Pointer(), c: o.C.Pointer(),
		m: C.int64_t(o.M), n: C.int64_t(o.N), k: C.int64_t(o.K), scale_stride: C.int64_t(o.ScaleStride),
		trans_b: flag(o.TransB), accumulate: flag(o.Accumulate),
	}
	return computed(o.C) && k.run(C.gk_op_matmul_int8, o.C.Type, &args)
}
