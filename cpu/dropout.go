//go:build cgo && (amd64 || arm64)

package cpu

// #include "dropout.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() { bind((*kernels).dropout) }

func (k *kernels) dropout(o *device.Dropout) bool {
	args := C.gk_dropout_args{
		x: o.X.Pointer(), keys: intsAt(o.Keys), out: o.Out.Pointer(), rows: C.int64_t(o.Rows), dim: C.int64_t(o.Dim),
		seed: C.uint32_t(o.Seed), threshold: C.uint32_t(o.Threshold), scale: C.float(o.Scale), accumulate: flag(o.Accumulate),
	}
	return computed(o.X) && k.run(C.gk_op_dropout, o.X.Type, &args)
}
