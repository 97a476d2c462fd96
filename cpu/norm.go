//go:build cgo && (amd64 || arm64)

package cpu

// #include "norm.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bind((*kernels).addRMSNorm)
	bind((*kernels).addRMSNormBackward)
}

func (k *kernels) addRMSNorm(o *device.AddRMSNorm) bool {
	args := C.gk_add_rms_norm_args{
		x: o.X.Pointer(), residual: o.Residual.Pointer(), weight: o.Weight.Pointer(),
		sum: o.Sum.Pointer(), out: o.Out.Pointer(), rstd: floatsAt(o.RStd),
		rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim), eps: C.float(o.Eps), unit_offset: flag(o.UnitOffset),
	}
	return computed(o.X) && single(o.RStd) && k.run(C.gk_op_add_rms_norm, o.X.Type, &args)
}

func (k *kernels) addRMSNormBackward(o *device.AddRMSNormBackward) bool {
	args := C.gk_add_rms_norm_backward_args{
		dout: o.DOut.Pointer(), dsum: o.DSum.Pointer(), sum: o.Sum.Pointer(), weight: o.Weight.Pointer(),
		rstd: floatsAt(o.RStd), dx: o.DX.Pointer(), dweight: o.DWeight.Pointer(),
		rows: C.int64_t(o.Rows), planned_rows: C.int64_t(max(o.PlannedRows, o.Rows)), dim: C.int64_t(o.Dim),
		dweight_type: ctype(o.DWeight.Type), accumulate: flag(o.Accumulate), unit_offset: flag(o.UnitOffset),
	}
	return computed(o.DOut) && computed(o.DWeight) && single(o.RStd) &&
		k.run(C.gk_op_add_rms_norm_backward, o.DOut.Type, &args)
}
