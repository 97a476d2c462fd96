package model

import "github.com/gofsdp/gofsdp/device"

// Cache holds what a block's mixer keeps of past rows. A tensor is absent if its size in Sublayer is 0.
type Cache struct {
	K, V  device.Tensor // [Seqs,CacheLen,CacheWidth], or with DecodeInputs.Pages any number of rows
	Conv  device.Tensor // [Seqs or more,ConvState]
	State device.Tensor // [as many,State] F32
}

// DecodeInputs are what the host fills before each decoding step.
type DecodeInputs struct {
	IDs    device.Tensor // [Seqs·SeqLen] I32: the new tokens
	Pos    device.Tensor // [Seqs·SeqLen] I32: their positions
	Cached device.Tensor // [Seqs] I32: rows that the caches hold
	Slot   device.Tensor // [Seqs] I32, optional: the cache of each sequence; see device.AttentionDecode
	Shared device.Tensor // [Seqs] I32, optional: cached rows that equal those of the sequence before
	Draft  device.Tensor // [Seqs] I32, optional: rows that leave recurrent states unchanged; see device.CausalConvDecode
	Last   device.Tensor // I32: the rows whose logits are wanted
	Cos    device.Tensor
	Sin    device.Tensor
	Images ImageRows
	Pages  device.Tensor // I32, optional, with Slot: the page table of all blocks' KV caches; see device.AttentionDecode
}

// decoding is what a mixer needs to decode.
type decoding struct {
	DecodeInputs
	cache    Cache
	cacheLen int
}

// Decode emits one decoding step: SeqLen new rows for each of Seqs sequences
// through all blocks, and into logits (F32, [len(Last),Vocab]) those of the rows
// Last. unit is called as each unit begins. A Recurrent model needs a ragged batch:
// a SeqLen of 1, and in.Slot.
func (d *Decoder) Decode(e Emitter, in DecodeInputs, caches []Cache, cacheLen int, logits device.Tensor, unit func(index int)) {
	unit(0)
	s := d.Embed(e, Inputs{IDs: in.IDs, Images: in.Images})
	for l := range d.Layers {
		unit(1 + l)
		s = d.DecodeBlock(e, l, in, caches[l], cacheLen, s)
	}
	unit(d.HeadUnit())
	d.DecodeHead(e, in, s, logits)
}

// DecodeBlock emits block l's part of Decode. It reads neither in.IDs nor in.Last.
func (d *Decoder) DecodeBlock(e Emitter, l int, in DecodeInputs, cache Cache, cacheLen int, s Stream) Stream {
	c := d.newCall(e, l, Inputs{Pos: in.Pos, Cos: in.Cos, Sin: in.Sin}, Acts{})
	c.decoding = &decoding{in, cache, cacheLen}
	s = c.forward(l, s)
	in.Images.AddDeepstack(e, l, s)
	return s
}

// DecodeHead emits the end of Decode: the final norm of s, and the logits of the rows in.Last.
func (d *Decoder) DecodeHead(e Emitter, in DecodeInputs, s Stream, logits device.Tensor) {
	rows, wanted := d.Rows(), int(in.Last.Len)
	x, _, _ := d.norm(e, "head.norm", NormName, s, rows)
	last := e.Value("head.last", d.Type, wanted*d.Hidden)
	e.Emit("head.last", &device.GatherRows{Src: x, Index: in.Last, Dst: last, Rows: wanted, Dim: d.Hidden, SrcRows: rows})
	d.logits(e, last, logits)
}
