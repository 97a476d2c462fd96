//go:build cgo && (amd64 || arm64)

package cpu

// #include "columns.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bind(func(k *kernels, o *device.SplitColumns) bool {
		return k.copyColumns(o.Src, o.Left, o.Right, o.Dim, false)
	})
	bind(func(k *kernels, o *device.JoinColumns) bool {
		return k.copyColumns(o.Dst, o.Left, o.Right, o.Dim, true)
	})
	bind((*kernels).resizeRows)
}

func (k *kernels) copyColumns(joined, left, right device.Tensor, dim int, join bool) bool {
	args := C.gk_copy_columns_args{joined: joined.Pointer(), rows: C.int64_t(int(left.Len) / dim), dim: C.int64_t(dim), join: flag(join)}
	args.half[0], args.half[1] = left.Pointer(), right.Pointer()
	return computed(joined) && k.run(C.gk_op_copy_columns, joined.Type, &args)
}

func (k *kernels) resizeRows(o *device.ResizeRows) bool {
	args := C.gk_resize_rows_args{
		src: o.Src.Pointer(), dst: o.Dst.Pointer(), rows: C.int64_t(o.Rows), src_dim: C.int64_t(o.SrcDim), dst_dim: C.int64_t(o.DstDim),
	}
	return computed(o.Src) && k.run(C.gk_op_resize_rows, o.Src.Type, &args)
}
