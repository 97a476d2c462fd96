package fsdp

import (
	"fmt"
	"slices"
	"unsafe"

	"github.com/gofsdp/gofsdp/device"
	"github.com/gofsdp/gofsdp/internal/nf4"
)

// codesPerWord is the number of NF4 codes in an I32, the type in which ranks exchange them.
const codesPerWord = 8

// frozenUnit holds weights without a master copy, gradient or moments.
type frozenUnit struct {
	// shards are placed as Plan.base says: one vector of compute weights, or a vector of
	// NF4 codes and one of absmax values. Alignment keeps NF4 blocks within shards.
	shards []device.Tensor
	// plain holds, by name, the parameters of a quantized unit that stay in the compute type.
	// They are small, and replicated.
	plain map[string]device.Tensor
}

func (p *Plan) isFrozen(unit int) bool { return unit < len(p.frozen) }

// freeze adds the buffers of a frozen unit. Only blocks are quantized.
func (p *Plan) freeze(u Unit) (f frozenUnit) {
	shard := func(name string, typ device.DType, weightsPerElement int) {
		t := p.keep(u.Name+" "+name, Frozen, typ, p.held(u.Len/weightsPerElement, p.base).len())
		p.offload(p.Offload.parameters(), t)
		f.shards = append(f.shards, t)
	}
	if index := u.Slots[0].Unit; !p.Adapter.NF4 || index == 0 || index > p.Model.Layers {
		shard("frozen weights", p.Type, 1)
		return f
	}
	shard("NF4 codes", device.I32, codesPerWord)
	shard("NF4 absmax", device.F32, nf4.BlockLen)
	slots, length := slices.Clone(u.Slots), u.Len
	for _, l := range p.Model.Linears(u.Slots[0].Unit - 1) {
		if l.Quantize {
			slots = slices.DeleteFunc(slots, func(s Slot) bool { return s.Name == l.Weight() })
			length -= roundUp(l.In*l.Out, paramAlign)
		}
	}
	all, off := p.keep(u.Name+" norms and biases", ComputeCopy, p.Type, length), 0
	f.plain = map[string]device.Tensor{}
	for _, s := range slots {
		f.plain[s.Name], off = all.Slice(int64(off), int64(s.Len())), off+roundUp(s.Len(), paramAlign)
	}
	return f
}

// frozenInPlace reports whether the frozen weights are replicated in device memory, and so need no
// all-gather or copy.
func (p *Plan) frozenInPlace() bool { return !p.base.has(sharded) && !p.Offload.parameters() }

// enterFrozen all-gathers the current frozen unit's weights, if they are sharded or offloaded and
// not already gathered, and applies the trained token rows.
func (b *builder) enterFrozen() {
	p := b.plan
	if b.frozen[b.unit] != nil {
		return
	}
	shards := p.frozen[b.unit].shards
	if p.frozenInPlace() {
		b.frozen[b.unit] = shards
	} else {
		restore := b.prefetching()
		length := p.Units[b.unit].Len
		for _, shard := range shards {
			weightsPerElement := p.held(length, p.base).len() / int(shard.Len)
			b.frozen[b.unit] = append(b.frozen[b.unit], b.unshard(shard, shard.Type, length/weightsPerElement, p.base))
		}
		restore()
	}
	b.replaceTokenRows()
}

// frozenWeight returns a frozen parameter. A quantized one is dequantized for every use,
// so that only one matrix at a time exists in the compute type.
func (b *builder) frozenWeight(s Slot) device.Tensor {
	if b.frozen[s.Unit] == nil {
		panic("fsdp: " + s.Name + " is used before its all-gather")
	}
	stored := b.plan.locate(s, b.frozen[s.Unit], 0, 0, s.Len())
	if len(stored) == 1 {
		return stored[0]
	}
	w := b.Value("dequantized weights", b.plan.Type, s.Len())
	b.Emit("dequantize", &device.DequantizeNF4{Codes: stored[0], Absmax: stored[1], Dst: w, N: s.Len()})
	return w
}

// locate returns n elements of a frozen parameter from element first on: the weights, or
// their codes and absmax values. shards begin at element origin of the unit.
func (p *Plan) locate(s Slot, shards []device.Tensor, origin, first, n int) []device.Tensor {
	f, at := p.frozen[s.Unit], int64(s.Off+first-origin)
	switch {
	case len(shards) == 1:
		return []device.Tensor{shards[0].Slice(at, int64(n))}
	case !f.plain[s.Name].Absent():
		return []device.Tensor{f.plain[s.Name].Slice(int64(first), int64(n))}
	case first%nf4.BlockLen != 0 || n%nf4.BlockLen != 0 && first+n != s.Len():
		panic(fmt.Sprintf("fsdp: the elements %d to %d of %s split an NF4 block", first, first+n, s.Name))
	}
	return []device.Tensor{
		shards[0].Slice(at/codesPerWord, int64(n+codesPerWord-1)/codesPerWord),
		shards[1].Slice(at/nf4.BlockLen, int64(nf4.Blocks(n))),
	}
}

// locateOwned is like locate, but returns ranges of this rank's persistent shards.
func (p *Plan) locateOwned(s Slot, first, n int) []device.Tensor {
	return p.locate(s, p.frozen[s.Unit].shards, p.held(p.Units[s.Unit].Len, p.base).from, first, n)
}

// writeFrozen rounds or quantizes src on the host, and stores it from element first on.
func (e *Engine) writeFrozen(s Slot, first int, src []float32) error {
	if len(src) == 0 {
		return nil
	}
	dst := e.Plan.locateOwned(s, first, len(src))
	switch {
	case len(dst) == 2:
		words, absmax := make([]int32, dst[0].Len), make([]float32, dst[1].Len)
		nf4.Quantize(unsafe.Slice((*byte)(unsafe.Pointer(&words[0])), dst[0].Bytes()), absmax, src)
		if err := e.upload(dst[0], func(staged device.Tensor, at int64) { copy(staged.I32(), words[at:]) }); err != nil {
			return err
		}
		return e.write(dst[1], absmax)
	case dst[0].Type == device.BF16:
		return e.upload(dst[0], func(staged device.Tensor, at int64) {
			bits := staged.BF16()
			for i, x := range src[at:][:len(bits)] {
				bits[i] = device.ToBF16(x)
			}
		})
	}
	return e.write(dst[0], src)
}

// frozenSpans returns, for the verifier, the frozen weights that a forward pass must read, and the
// embedding and LM head tables that it may overwrite with trained token rows.
func (p *Plan) frozenSpans() (weights, tables []span) {
	for _, u := range p.Units[:len(p.frozen)] {
		for _, s := range u.Slots {
			first, n := p.ownedRange(s)
			if n == 0 {
				continue
			}
			for _, t := range p.locateOwned(s, first, n) {
				weights = append(weights, p.span(t))
				if _, tokens := p.tokenRows(s.Name); len(tokens) > 0 && p.frozenInPlace() {
					tables = append(tables, p.span(t))
				}
			}
		}
	}
	return weights, tables
}
