//go:build cgo && (amd64 || arm64)

package cpu

// #include "adamw.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() { bind((*kernels).adamW) }

func (k *kernels) adamW(o *device.AdamW) bool {
	args := C.gk_adamw_args{
		param: floatsAt(o.Param), m: floatsAt(o.M), v: floatsAt(o.V), grad: o.Grad.Pointer(), hyper: floatsAt(o.Hyper),
		copy: (*C.gk_bf16)(o.Copy.Pointer()), n: C.int64_t(o.N),
		beta1: C.float(o.Beta1), beta2: C.float(o.Beta2), eps: C.float(o.Eps), weight_decay: C.float(o.WeightDecay),
		stochastic: flag(o.Stochastic), seed: C.uint64_t(o.Seed), index: C.int64_t(o.Index),
	}
	return single(o.Param) && single(o.Hyper) && computed(o.Grad) &&
		k.run(C.gk_op_adamw, o.Grad.Type, &args)
}
