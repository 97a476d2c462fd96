//go:build cgo && (amd64 || arm64)

package cpu

// #include "attention_head.h"
// #include "vision.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bind((*kernels).addLayerNorm)
	bind((*kernels).gelu)
	bindIndexed((*kernels).attentionBidirectional)
}

func (k *kernels) addLayerNorm(o *device.AddLayerNorm) bool {
	args := C.gk_add_layer_norm_args{
		residual: floatsAt(o.Residual), x: o.X.Pointer(), weight: o.Weight.Pointer(), bias: o.Bias.Pointer(),
		sum: floatsAt(o.Sum), out: o.Out.Pointer(), rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim), eps: C.float(o.Eps),
	}
	return !o.RMS && computed(o.Out) && run(k, C.gk_op_add_layer_norm, o.Out.Type, &args)
}

func (k *kernels) gelu(o *device.GELU) bool {
	args := C.gk_gelu_args{x: o.X.Pointer(), out: o.Out.Pointer(), n: C.int64_t(o.N), approximate: flag(o.Tanh)}
	return !o.Quick && computed(o.X) && run(k, C.gk_op_gelu, o.X.Type, &args)
}

func (k *kernels) attentionBidirectional(o *device.AttentionBidirectional) (bool, error) {
	if o.Length.Absent() || !o.LSE.Absent() {
		return false, nil
	}
	if err := inside("AttentionBidirectional", "Length", o.Length, 1, o.Rows); err != nil {
		return false, err
	}
	args := C.gk_attention_args{
		q: o.Q.Pointer(), k: o.K.Pointer(), v: o.V.Pointer(), out: o.Out.Pointer(), length: C.int64_t(o.Length.I32()[0]),
		seqs: 1, seq_len: C.int64_t(o.Rows), heads: C.int64_t(o.Heads), kv_heads: C.int64_t(o.Heads),
		head_size: C.int64_t(o.HeadSize), scale: C.float(o.Scale),
	}
	return computed(o.Q) && run(k, C.gk_op_attention, o.Q.Type, &args), nil
}
