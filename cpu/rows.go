//go:build cgo && (amd64 || arm64)

package cpu

// #include "rows.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bindIndexed((*kernels).gatherRows)
	bindIndexed((*kernels).scatterRows)
	bind((*kernels).scaleRows)
}

func (k *kernels) gatherRows(o *device.GatherRows) (bool, error) {
	err := inside("GatherRows", "Index", o.Index, 0, o.SrcRows-1)
	return err == nil && k.copyRows(o.Src, o.Index, o.Dst, o.Dim, o.SrcRows), err
}

func (k *kernels) scatterRows(o *device.ScatterRows) (bool, error) {
	err := inside("ScatterRows", "Slot", o.Slot, 0, o.DstRows)
	return err == nil && k.copyRows(o.Src, o.Slot, o.Dst, o.Dim, o.Rows), err
}

func (k *kernels) copyRows(src, index, dst device.Tensor, dim, srcRows int) bool {
	args := C.gk_copy_rows_args{
		src: src.Pointer(), index: intsAt(index), dst: dst.Pointer(),
		rows: C.int64_t(index.Len), dim: C.int64_t(dim), src_rows: C.int64_t(srcRows),
	}
	if src.Type == device.I32 { // the kernel copies bits
		src.Type = device.F32
	}
	return computed(src) && k.run(C.gk_op_copy_rows, src.Type, &args)
}

func (k *kernels) scaleRows(o *device.ScaleRows) bool {
	args := C.gk_scale_rows_args{
		x: o.X.Pointer(), weights: floatsAt(o.Weights), out: o.Out.Pointer(), rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim),
	}
	return computed(o.X) && k.run(C.gk_op_scale_rows, o.X.Type, &args)
}
