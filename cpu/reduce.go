//go:build cgo && (amd64 || arm64)

package cpu

/*
#cgo noescape run_reduce_sum
#cgo nocallback run_reduce_sum
#include "reduce.h"

// srcs is a separate argument because it points to Go memory, which cgo forbids inside a struct.
static int run_reduce_sum(gk_ctx *ctx, int type, gk_reduce_sum_args args, const void *srcs) {
  args.srcs = srcs;
  return gk_run(ctx, gk_op_reduce_sum, type, &args);
}
*/
import "C"

import (
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bind((*kernels).reduceSum)
	bind((*kernels).biasBackward)
	bindIndexed((*kernels).headLoss)
	bind(func(k *kernels, o *device.SumSquares) bool { return k.vector(C.gk_op_sum_squares, o.X, o.Out, o.N) })
	bind(func(k *kernels, o *device.CheckFinite) bool { return k.vector(C.gk_op_check_finite, o.X, o.Flag, o.N) })
}

// reduceSum lets C read the sources' addresses from the operation itself.
func (k *kernels) reduceSum(o *device.ReduceSum) bool {
	args := C.gk_reduce_sum_args{
		stride: C.int64_t(unsafe.Sizeof(device.Tensor{})), count: C.int64_t(len(o.Srcs)),
		dst: o.Dst.Pointer(), n: C.int64_t(o.N), dst_type: ctype(o.Dst.Type),
	}
	return computed(o.Srcs[0]) && computed(o.Dst) &&
		C.run_reduce_sum(k.ctx, ctype(o.Srcs[0].Type), args, unsafe.Pointer(&o.Srcs[0].Addr)) == 0
}

func (k *kernels) biasBackward(o *device.BiasBackward) bool {
	args := C.gk_bias_backward_args{
		dout: o.DOut.Pointer(), dbias: o.DBias.Pointer(), m: C.int64_t(o.M), n: C.int64_t(o.N),
		dbias_type: ctype(o.DBias.Type), accumulate: flag(o.Accumulate),
	}
	return computed(o.DOut) && computed(o.DBias) && k.run(C.gk_op_bias_backward, o.DOut.Type, &args)
}

func (k *kernels) headLoss(o *device.HeadLoss) (bool, error) {
	if err := inside("HeadLoss", "Targets", o.Targets, -1, o.Vocab-1); err != nil {
		return false, err
	}
	args := C.gk_head_loss_args{
		logits: o.Logits.Pointer(), targets: intsAt(o.Targets), scale: floatsAt(o.Scale), loss: floatsAt(o.Loss),
		rows: C.int64_t(o.Rows), vocab: C.int64_t(o.Vocab), backward: flag(o.Backward),
	}
	return computed(o.Logits) && single(o.Scale) && single(o.Loss) &&
		k.run(C.gk_op_head_loss, o.Logits.Type, &args), nil
}

// vector runs an operation that makes one number of a vector.
func (k *kernels) vector(op C.int, x, out device.Tensor, n int) bool {
	args := C.gk_vector_args{x: x.Pointer(), out: out.Pointer(), n: C.int64_t(n)}
	return computed(x) && k.run(op, x.Type, &args)
}
