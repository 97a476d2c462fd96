//go:build cgo && (amd64 || arm64)

package cpu

// #include "rope.h"
import "C"

import (
	"cmp"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bindIndexed((*kernels).qkNormRoPE)
	bindIndexed((*kernels).qkNormRoPEBackward)
}

func (k *kernels) qkNormRoPE(o *device.QKNormRoPE) (bool, error) {
	if err := inside("QKNormRoPE", "Pos", o.Pos, 0, o.Positions-1); err != nil {
		return false, err
	}
	args := C.gk_qk_norm_rope_args{
		pos: intsAt(o.Pos), cos: floatsAt(o.Cos), sin: floatsAt(o.Sin),
		rows: C.int64_t(o.Rows), head_size: C.int64_t(o.HeadSize), eps: C.float(o.Eps),
		rotary_size: C.int64_t(cmp.Or(o.RotarySize, o.HeadSize)), unit_offset: flag(o.UnitOffset),
	}
	args.part[0] = C.gk_rope_part{
		x: o.Q.Pointer(), weight: o.QWeight.Pointer(), out: o.QOut.Pointer(), rstd: floatsAt(o.QRStd), heads: C.int64_t(o.Heads),
	}
	args.part[1] = C.gk_rope_part{
		x: o.K.Pointer(), weight: o.KWeight.Pointer(), out: o.KOut.Pointer(), rstd: floatsAt(o.KRStd), heads: C.int64_t(o.KVHeads),
	}
	return computed(o.Q) && single(o.Cos) && single(o.Sin) && single(o.QRStd) && single(o.KRStd) &&
		k.run(C.gk_op_qk_norm_rope, o.Q.Type, &args), nil
}

func (k *kernels) qkNormRoPEBackward(o *device.QKNormRoPEBackward) (bool, error) {
	norm := !o.QWeight.Absent()
	if !computed(o.DQOut) || !single(o.Cos) || !single(o.Sin) || !single(o.QRStd) || !single(o.KRStd) ||
		norm && !(computed(o.DQWeight) && computed(o.DKWeight)) {
		return false, nil
	}
	if err := inside("QKNormRoPEBackward", "Pos", o.Pos, 0, o.Positions-1); err != nil {
		return false, err
	}
	args := C.gk_qk_norm_rope_backward_args{
		pos: intsAt(o.Pos), cos: floatsAt(o.Cos), sin: floatsAt(o.Sin),
		rows: C.int64_t(o.Rows), planned_rows: C.int64_t(max(o.PlannedRows, o.Rows)),
		head_size: C.int64_t(o.HeadSize), accumulate: flag(o.Accumulate),
		rotary_size: C.int64_t(cmp.Or(o.RotarySize, o.HeadSize)), unit_offset: flag(o.UnitOffset),
	}
	args.part[0] = C.gk_rope_backward_part{
		dout: o.DQOut.Pointer(), x: o.Q.Pointer(), weight: o.QWeight.Pointer(), rstd: floatsAt(o.QRStd),
		dx: o.DQ.Pointer(), dweight: o.DQWeight.Pointer(), heads: C.int64_t(o.Heads), dweight_type: ctype(o.DQWeight.Type),
	}
	args.part[1] = C.gk_rope_backward_part{
		dout: o.DKOut.Pointer(), x: o.K.Pointer(), weight: o.KWeight.Pointer(), rstd: floatsAt(o.KRStd),
		dx: o.DK.Pointer(), dweight: o.DKWeight.Pointer(), heads: C.int64_t(o.KVHeads), dweight_type: ctype(o.DKWeight.Type),
	}
	return k.run(C.gk_op_qk_norm_rope_backward, o.DQOut.Type, &args), nil
}
