//go:build cgo && (amd64 || arm64)

package cpu

// #include "conv.h"
import "C"

import (
	"math"

	"github.com/gofsdp/gofsdp/device"
)

func init() {
	bindIndexed((*kernels).causalConv)
	bindIndexed((*kernels).causalConvBackward)
	bindIndexed((*kernels).causalConvDecode)
}

func (k *kernels) causalConv(o *device.CausalConv) (bool, error) {
	links, err := validLinks("CausalConv", o.Links, o.SeqLen, math.MaxInt32)
	args := C.gk_causal_conv_args{
		x: o.X.Pointer(), weight: o.Weight.Pointer(), links: links, out: o.Out.Pointer(),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), channels: C.int64_t(o.Channels),
	}
	return err == nil && computed(o.X) && k.run(C.gk_op_causal_conv, o.X.Type, &args), err
}

func (k *kernels) causalConvBackward(o *device.CausalConvBackward) (bool, error) {
	links, err := validLinks("CausalConvBackward", o.Links, o.SeqLen, math.MaxInt32)
	args := C.gk_causal_conv_args{
		x: o.X.Pointer(), weight: o.Weight.Pointer(), links: links, dout: o.DOut.Pointer(), dpre: floatsAt(o.Scratch),
		dx: o.DX.Pointer(), dweight: o.DWeight.Pointer(), dweight_type: ctype(o.DWeight.Type), accumulate: flag(o.Accumulate),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), channels: C.int64_t(o.Channels),
	}
	return err == nil && computed(o.X) && k.run(C.gk_op_causal_conv_backward, o.X.Type, &args), err
}

func (k *kernels) causalConvDecode(o *device.CausalConvDecode) (bool, error) {
	batch, err := validRagged("CausalConvDecode", o.Cached, o.Slot, o.Draft, o.Slots, o.CacheLen)
	args := C.gk_causal_conv_args{
		x: o.X.Pointer(), weight: o.Weight.Pointer(), batch: batch, state: o.State.Pointer(), out: o.Out.Pointer(),
		channels: C.int64_t(o.Channels),
	}
	return err == nil && computed(o.X) && k.run(C.gk_op_causal_conv_decode, o.X.Type, &args), err
}
