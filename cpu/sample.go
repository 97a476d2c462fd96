//go:build cgo && (amd64 || arm64)

package cpu

// #include "sample.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() { bind((*kernels).sample) }

func (k *kernels) sample(o *device.Sample) bool {
	if !single(o.Logits) {
		return false
	}
	args := C.gk_sample_args{
		logits: floatsAt(o.Logits), uniform: floatsAt(o.Uniform), temperature: *floatsAt(o.Temperature),
		token: intsAt(o.Token), log_prob: floatsAt(o.LogProb), entropy: floatsAt(o.Entropy),
		rows: C.int64_t(o.Rows), vocab: C.int64_t(o.Vocab), model_log_prob: floatsAt(o.ModelLogProb), top_p: 1,
	}
	if !o.TopP.Absent() {
		args.top_p = *floatsAt(o.TopP)
	}
	return k.run(C.gk_op_sample, device.F32, &args)
}
