//go:build cgo && (amd64 || arm64)

package cpu

// #include "deltarule_backward.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bindIndexed((*kernels).deltaRule)
	bindIndexed((*kernels).deltaRuleBackward)
	bindIndexed((*kernels).deltaRuleDecode)
}

func deltaInputs(qkv, a, b, aLog, dtBias device.Tensor, keyHeads, keySize, valueSize int) C.gk_delta_inputs {
	return C.gk_delta_inputs{
		qkv: qkv.Pointer(), a: a.Pointer(), b: b.Pointer(), a_log: aLog.Pointer(), dt_bias: dtBias.Pointer(),
		key_heads: C.int64_t(keyHeads), value_heads: C.int64_t(aLog.Len), key_size: C.int64_t(keySize), value_size: C.int64_t(valueSize),
	}
}

func (k *kernels) deltaRule(o *device.DeltaRule) (bool, error) {
	links, err := validLinks("DeltaRule", o.Links, o.SeqLen, o.Depth)
	args := C.gk_delta_rule_args{
		in:    deltaInputs(o.QKV, o.A, o.B, o.ALog, o.DTBias, o.KeyHeads, o.KeySize, o.ValueSize),
		links: links, out: o.Out.Pointer(), u: floatsAt(o.U),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), depth: C.int64_t(o.Depth),
	}
	return err == nil && computed(o.QKV) && k.run(C.gk_op_delta_rule, o.QKV.Type, &args), err
}

func (k *kernels) deltaRuleBackward(o *device.DeltaRuleBackward) (bool, error) {
	links, err := validLinks("DeltaRuleBackward", o.Links, o.SeqLen, o.Depth)
	args := C.gk_delta_rule_backward_args{
		in:    deltaInputs(o.QKV, o.A, o.B, o.ALog, o.DTBias, o.KeyHeads, o.KeySize, o.ValueSize),
		links: links, u: floatsAt(o.U), dout: o.DOut.Pointer(), scratch: floatsAt(o.Scratch),
		dqkv: o.DQKV.Pointer(), da: o.DA.Pointer(), db: o.DB.Pointer(), da_log: o.DALog.Pointer(), ddt_bias: o.DDTBias.Pointer(),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), depth: C.int64_t(o.Depth),
		dparam_type: ctype(o.DALog.Type), accumulate: flag(o.Accumulate),
	}
	return err == nil && computed(o.QKV) && k.run(C.gk_op_delta_rule_backward, o.QKV.Type, &args), err
}

func (k *kernels) deltaRuleDecode(o *device.DeltaRuleDecode) (bool, error) {
	batch, err := validRagged("DeltaRuleDecode", o.Cached, o.Slot, o.Draft, o.Slots, o.CacheLen)
	args := C.gk_delta_rule_decode_args{
		in:    deltaInputs(o.QKV, o.A, o.B, o.ALog, o.DTBias, o.KeyHeads, o.KeySize, o.ValueSize),
		batch: batch, state: floatsAt(o.State), out: o.Out.Pointer(),
	}
	return err == nil && computed(o.QKV) && k.run(C.gk_op_delta_rule_decode, o.QKV.Type, &args), err
}
