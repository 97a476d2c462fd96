//go:build cgo && (amd64 || arm64)

package cpu

// #include "attention_head.h"
// #include "vision.h"
import "C"

import (
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bind((*kernels).addLayerNorm)
	bind((*kernels).addLayerNormBackward)
	bind((*kernels).gelu)
	bind((*kernels).geluBackward)
	bindIndexed((*kernels).attentionBidirectional)
	bindIndexed((*kernels).attentionBidirectionalBackward)
}

func (k *kernels) addLayerNorm(o *device.AddLayerNorm) bool {
	args := C.gk_add_layer_norm_args{
		residual: floatsAt(o.Residual), x: o.X.Pointer(), weight: o.Weight.Pointer(), bias: o.Bias.Pointer(),
		sum: floatsAt(o.Sum), out: o.Out.Pointer(), rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim), eps: C.float(o.Eps),
	}
	return computed(o.Out) && k.run(C.gk_op_add_layer_norm, o.Out.Type, &args)
}

func (k *kernels) addLayerNormBackward(o *device.AddLayerNormBackward) bool {
	args := C.gk_add_layer_norm_backward_args{
		dout: o.DOut.Pointer(), weight: o.Weight.Pointer(), sum: floatsAt(o.Sum), dsum: floatsAt(o.DSum),
		dresidual: floatsAt(o.DResidual), dx: o.DX.Pointer(),
		dweight: floatsAt(o.DWeight), dbias: floatsAt(o.DBias), parts: floatsAt(o.Parts),
		rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim), eps: C.float(o.Eps), rms: flag(o.RMS), accumulate: flag(o.Accumulate),
	}
	return computed(o.DOut) && k.run(C.gk_op_add_layer_norm_backward, o.DOut.Type, &args)
}

func (k *kernels) gelu(o *device.GELU) bool {
	args := geluArgs(o.X, o.Out, o.Tanh, o.Quick)
	return computed(o.X) && k.run(C.gk_op_gelu, o.X.Type, &args)
}

func (k *kernels) geluBackward(o *device.GELUBackward) bool {
	args := geluArgs(o.X, o.DX, o.Tanh, o.Quick)
	args.dout = o.DOut.Pointer()
	return computed(o.X) && k.run(C.gk_op_gelu_backward, o.X.Type, &args)
}

func geluArgs(x, out device.Tensor, tanh, quick bool) C.gk_gelu_args {
	args := C.gk_gelu_args{x: x.Pointer(), out: out.Pointer(), n: C.int64_t(x.Len)}
	if tanh { // (1 + tanh u)/2 = σ(2u)
		args.linear, args.cubic = 1.5957691216, 0.0713548163
	} else if quick {
		args.linear = 1.702
	}
	return args
}

func (k *kernels) attentionBidirectional(o *device.AttentionBidirectional) (bool, error) {
	args := C.gk_attention_args{
		q: o.Q.Pointer(), k: o.K.Pointer(), v: o.V.Pointer(), out: o.Out.Pointer(), lse: floatsAt(o.LSE),
		seqs: 1, seq_len: C.int64_t(o.Rows), heads: C.int64_t(o.Heads), kv_heads: C.int64_t(o.Heads),
		head_size: C.int64_t(o.HeadSize), scale: C.float(o.Scale),
	}
	if err := setKeyMask(&args, "AttentionBidirectional", o.Length, o.Start, o.End); err != nil {
		return false, err
	}
	if k.hasWindowKernel(o.Q.Type, o.HeadSize, o.End) {
		return computed(o.Q) && k.run(C.gk_op_window_attention, o.Q.Type, &args), nil
	}
	return computed(o.Q) && k.run(C.gk_op_attention, o.Q.Type, &args), nil
}

func (k *kernels) attentionBidirectionalBackward(o *device.AttentionBidirectionalBackward) (bool, error) {
	args := C.gk_attention_args{
		q: o.Q.Pointer(), k: o.K.Pointer(), v: o.V.Pointer(), out_in: o.Out.Pointer(), lse: floatsAt(o.LSE),
		dout: o.DOut.Pointer(), d: floatsAt(o.D), dq: o.DQ.Pointer(), dk: o.DK.Pointer(), dv: o.DV.Pointer(),
		seqs: 1, seq_len: C.int64_t(o.Rows), heads: C.int64_t(o.Heads), kv_heads: C.int64_t(o.Heads),
		head_size: C.int64_t(o.HeadSize), scale: C.float(o.Scale),
	}
	if err := setKeyMask(&args, "AttentionBidirectionalBackward", o.Length, o.Start, o.End); err != nil {
		return false, err
	}
	if !o.Length.Absent() { // the kernel does not visit the padding's keys
		padding := o.DK.Bytes() / int64(o.Rows) * int64(args.length)
		clear(unsafe.Slice((*byte)(args.dk), o.DK.Bytes())[padding:])
		clear(unsafe.Slice((*byte)(args.dv), o.DV.Bytes())[padding:])
	}
	if k.hasWindowKernel(o.Q.Type, o.HeadSize, o.End) {
		return computed(o.Q) && k.run(C.gk_op_window_attention_backward, o.Q.Type, &args), nil
	}
	return computed(o.Q) && k.run(C.gk_op_attention_backward, o.Q.Type, &args), nil
}

// hasWindowKernel reports whether the kernels for small windows apply. They have the general kernels' bits, except
// where those use the bf16 dot product. The windows must be valid.
func (k *kernels) hasWindowKernel(typ device.DType, headSize int, end device.Tensor) bool {
	if end.Absent() || headSize > C.GK_WINDOW_MAX_HEAD || typ == device.BF16 && k.isa() >= AVX512BF16 {
		return false
	}
	ends := end.I32()
	for first := int32(0); int(first) < len(ends); first = ends[first] {
		if ends[first]-first > C.GK_WINDOW_MAX_ROWS {
			return false
		}
	}
	return true
}

// setKeyMask validates the mask of bidirectional attention, and stores it in args.
func setKeyMask(args *C.gk_attention_args, op string, length, start, end device.Tensor) error {
	if length.Absent() {
		args.window_end = intsAt(end)
		return checkWindows(op, start.I32(), end.I32())
	}
	args.length = C.int64_t(length.I32()[0])
	return inside(op, "Length", length, 1, int(args.seq_len))
}

// checkWindows returns an error unless the ranges partition the rows into consecutive windows.
func checkWindows(op string, start, end []int32) error {
	for i := range start {
		first, low, high := int32(i), int32(i+1), int32(len(end))
		if i > 0 && end[i-1] > int32(i) { // the previous row's window continues
			first, low, high = start[i-1], end[i-1], end[i-1]
		}
		if start[i] != first {
			return &device.IndexError{Op: op, Operand: "Start", Index: i, Value: start[i], Low: first, High: first}
		}
		if end[i] < low || end[i] > high {
			return &device.IndexError{Op: op, Operand: "End", Index: i, Value: end[i], Low: low, High: high}
		}
	}
	return nil
}
