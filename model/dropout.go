package model

import (
	"hash/crc32"

	"github.com/gofsdp/gofsdp/device"
)

// LoRA's dropout masks an adapter's input x: before A, again for A's gradient, and in the adapter's term of the
// gradient of x. No mask is stored. Adapters with the same input share one, so that they can still be joined.

// droppedInput is the latest result of linear.dropInput.
type droppedInput struct {
	cut       string
	x, masked device.Tensor
}

// dropInput returns x as the linear's adapter sees it.
func (l *linear) dropInput(c *call, x device.Tensor) device.Tensor {
	if c.DropoutRate() == 0 {
		return x
	}
	if c.dropped.x != x || c.dropped.cut != l.cut {
		c.dropped = droppedInput{l.cut, x, l.value(c, ".dropout", c.Type, l.In)}
		l.mask(c, x, c.dropped.masked, false)
	}
	return c.dropped.masked
}

// dropGradient writes the adapter's term of its input's gradient to dx, or adds it there. emitTerm does the same without dropout.
func (l *linear) dropGradient(c *call, dx device.Tensor, add bool, emitTerm func(dx device.Tensor, add bool)) {
	if c.DropoutRate() == 0 {
		emitTerm(dx, add)
		return
	}
	term := l.value(c, ".dx.unmasked", c.Type, l.In)
	emitTerm(term, false)
	l.mask(c, term, dx, add)
}

// mask emits the dropout of the linear's input. Its seed identifies the block and the input.
func (l *linear) mask(c *call, x, out device.Tensor, add bool) {
	cut, rate := l.cut+".dropout", c.DropoutRate()
	keys := c.in.RowKeys
	gather := func(index device.Tensor) {
		op := &device.GatherRows{Src: keys, Index: index, Rows: int(index.Len), Dim: 1, SrcRows: c.Rows()}
		op.Dst = c.Value(cut+".keys", device.I32, op.Rows)
		c.Emit(cut, op)
		keys = op.Dst
	}
	if c.reordered {
		gather(c.in.Order)
	}
	if l.Experts > 0 {
		gather(l.sources)
	}
	m, _ := l.adapter(c)
	c.Emit(cut, &device.Dropout{
		X: x, Keys: keys, Out: out, Rows: l.rows(c), Dim: l.In, Accumulate: add,
		Seed: crc32.ChecksumIEEE([]byte(blockName(m.Layer()) + l.cut)), Threshold: uint32(rate * (1 << 32)), Scale: float32(1 / (1 - rate)),
	})
}
