//go:build cgo && (amd64 || arm64)

package cpu

// #include "attention_head.h"
import "C"

import "github.com/gofsdp/gofsdp/device"

func init() {
	bindIndexed((*kernels).attention)
	bindIndexed((*kernels).attentionBackward)
	bindIndexed((*kernels).attentionDecode)
}

func (k *kernels) attention(o *device.Attention) (bool, error) {
	if err := checkMask("Attention", o.Start, o.End, o.SeqLen); err != nil {
		return false, err
	}
	args := C.gk_attention_args{
		q: o.Q.Pointer(), k: o.K.Pointer(), v: o.V.Pointer(), start: intsAt(o.Start), end: intsAt(o.End),
		out: o.Out.Pointer(), lse: floatsAt(o.LSE),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), heads: C.int64_t(o.Heads),
		kv_heads: C.int64_t(o.KVHeads), head_size: C.int64_t(o.HeadSize), scale: C.float(o.Scale),
	}
	return computed(o.Q) && single(o.LSE) && k.run(C.gk_op_attention, o.Q.Type, &args), nil
}

func (k *kernels) attentionBackward(o *device.AttentionBackward) (bool, error) {
	if err := checkMask("AttentionBackward", o.Start, o.End, o.SeqLen); err != nil {
		return false, err
	}
	args := C.gk_attention_args{
		q: o.Q.Pointer(), k: o.K.Pointer(), v: o.V.Pointer(), start: intsAt(o.Start), end: intsAt(o.End), out_in: o.Out.Pointer(),
		dout: o.DOut.Pointer(), lse: floatsAt(o.LSE), d: floatsAt(o.D), dq: o.DQ.Pointer(), dk: o.DK.Pointer(), dv: o.DV.Pointer(),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), heads: C.int64_t(o.Heads),
		kv_heads: C.int64_t(o.KVHeads), head_size: C.int64_t(o.HeadSize), scale: C.float(o.Scale),
	}
	return computed(o.Q) && single(o.LSE) && single(o.D) && k.run(C.gk_op_attention_backward, o.Q.Type, &args), nil
}

func (k *kernels) attentionDecode(o *device.AttentionDecode) (bool, error) {
	if err := inside("AttentionDecode", "Cached", o.Cached, 0, 1<<31-1); err != nil {
		return false, err
	}
	if !o.Slot.Absent() {
		if err := inside("AttentionDecode", "Slot", o.Slot, 0, o.Slots-1); err != nil {
			return false, err
		}
	}
	if err := checkPages(o); err != nil {
		return false, err
	}
	args := C.gk_attention_args{
		q: o.Q.Pointer(), k: o.K.Pointer(), v: o.V.Pointer(), out: o.Out.Pointer(), cached: intsAt(o.Cached), slot: intsAt(o.Slot),
		pages: intsAt(o.Pages), k_cache: o.KCache.Pointer(), v_cache: o.VCache.Pointer(),
		seqs: C.int64_t(o.Seqs), seq_len: C.int64_t(o.SeqLen), cache_len: C.int64_t(o.CacheLen), heads: C.int64_t(o.Heads),
		kv_heads: C.int64_t(o.KVHeads), head_size: C.int64_t(o.HeadSize), scale: C.float(o.Scale),
	}
	return computed(o.Q) && k.run(C.gk_op_attention_decode, o.Q.Type, &args), nil
}

// checkPages returns an error unless every page that o reads or writes lies in the pool.
func checkPages(o *device.AttentionDecode) error {
	if o.Pages.Absent() {
		return nil
	}
	table, perCache := o.Pages.I32(), device.PageCount(o.CacheLen)
	for s, cached := range o.Cached.I32() {
		if int(cached) >= o.CacheLen {
			continue
		}
		slot := s
		if !o.Slot.Absent() {
			slot = int(o.Slot.I32()[s])
		}
		for page := range min(device.PageCount(int(cached)+o.SeqLen), perCache) {
			entry, high := slot*perCache+page, int32(o.PoolRows-min(device.PageLen, o.CacheLen-page*device.PageLen))
			if first := table[entry]; first < 0 || first > high {
				return &device.IndexError{Op: "AttentionDecode", Operand: "Pages", Index: entry, Value: first, High: high}
			}
		}
	}
	return nil
}

// checkMask returns an error unless every row of attention sees itself and only rows of its own sequence.
func checkMask(op string, start, end device.Tensor, seqLen int) error {
	for i, x := range start.I32() {
		if row := int32(i % seqLen); x < 0 || x > row {
			return &device.IndexError{Op: op, Operand: "Start", Index: i, Value: x, Low: 0, High: row}
		}
	}
	if end.Absent() {
		return nil
	}
	for i, x := range end.I32() {
		if row := int32(i % seqLen); x <= row || int(x) > seqLen {
			return &device.IndexError{Op: op, Operand: "End", Index: i, Value: x, Low: row + 1, High: int32(seqLen)}
		}
	}
	return nil
}
