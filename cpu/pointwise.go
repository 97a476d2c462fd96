//go:build cgo && (amd64 || arm64)

package cpu

// #include "pointwise.h"
import "C"

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bindIndexed((*kernels).embed)
	bindIndexed((*kernels).embedBackward)
	bind((*kernels).swiGLU)
	bind((*kernels).swiGLUBackward)
	bind((*kernels).cast)
	bind((*kernels).copy)
	bind((*kernels).fill)
}

func (k *kernels) embed(o *device.Embed) (bool, error) {
	if err := inside("Embed", "IDs", o.IDs, 0, o.Vocab-1); err != nil {
		return false, err
	}
	args := C.gk_embed_args{
		table: o.Table.Pointer(), ids: intsAt(o.IDs), out: o.Out.Pointer(), rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim),
		first: C.int64_t(o.First), held: C.int64_t(o.Table.Len),
	}
	return computed(o.Table) && k.run(C.gk_op_embed, o.Table.Type, &args), nil
}

func (k *kernels) embedBackward(o *device.EmbedBackward) (bool, error) {
	if err := inside("EmbedBackward", "IDs", o.IDs, 0, o.Vocab-1); err != nil {
		return false, err
	}
	args := C.gk_embed_backward_args{
		dout: o.DOut.Pointer(), ids: intsAt(o.IDs), dtable: o.DTable.Pointer(), rows: C.int64_t(o.Rows),
		dim: C.int64_t(o.Dim), vocab: C.int64_t(o.Vocab), dtable_type: ctype(o.DTable.Type),
		first: C.int64_t(o.FirstRow), held: C.int64_t(o.DTable.Len) / C.int64_t(o.Dim),
	}
	return computed(o.DOut) && computed(o.DTable) && k.run(C.gk_op_embed_backward, o.DOut.Type, &args), nil
}

func (k *kernels) swiGLU(o *device.SwiGLU) bool {
	args := C.gk_swiglu_args{gate: o.Gate.Pointer(), up: o.Up.Pointer(), out: o.Out.Pointer(), n: C.int64_t(o.N), sigmoid: flag(o.Sigmoid)}
	return computed(o.Gate) && k.run(C.gk_op_swiglu, o.Gate.Type, &args)
}

func (k *kernels) swiGLUBackward(o *device.SwiGLUBackward) bool {
	args := C.gk_swiglu_args{
		gate: o.Gate.Pointer(), up: o.Up.Pointer(), dout: o.DOut.Pointer(),
		dgate: o.DGate.Pointer(), dup: o.DUp.Pointer(), n: C.int64_t(o.N), sigmoid: flag(o.Sigmoid),
	}
	return computed(o.Gate) && k.run(C.gk_op_swiglu_backward, o.Gate.Type, &args)
}

func (k *kernels) cast(o *device.Cast) bool {
	args := C.gk_move_args{src: o.Src.Pointer(), dst: o.Dst.Pointer(), n: C.int64_t(o.N), dst_type: ctype(o.Dst.Type)}
	return computed(o.Src) && computed(o.Dst) && k.run(C.gk_op_cast, o.Src.Type, &args)
}

func (k *kernels) copy(o *device.Copy) bool {
	args := C.gk_move_args{src: o.Src.Pointer(), dst: o.Dst.Pointer(), n: C.int64_t(o.N), size: C.int64_t(o.Src.Type.Size())}
	return k.run(C.gk_op_copy, device.F32, &args)
}

func (k *kernels) fill(o *device.Fill) bool {
	var bits uint64
	switch o.Dst.Type {
	case device.F32:
		bits = uint64(math.Float32bits(o.Value))
	case device.BF16:
		bits = uint64(device.ToBF16(o.Value))
	case device.I32:
		bits = uint64(uint32(int32(o.Value)))
	case device.F64:
		bits = math.Float64bits(float64(o.Value))
	}
	args := C.gk_move_args{dst: o.Dst.Pointer(), n: C.int64_t(o.N), size: C.int64_t(o.Dst.Type.Size()), bits: C.uint64_t(bits)}
	return k.run(C.gk_op_fill, device.F32, &args)
}
