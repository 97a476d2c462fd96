package fsdp

import "github.com/gofsdp/gofsdp/device"

// dropoutState is what an engine needs for Options.Dropout.
type dropoutState struct {
	step     int
	prefixes []uint64 // by length: the hashes of the latest row's prefixes
}

// DropoutRate implements model.Emitter.
func (b *builder) DropoutRate() float64 { return b.dropout }

// SetDropoutStep selects the masks of Options.Dropout for the micro-batches that follow. Call it before each step.
func (e *Engine) SetDropoutStep(step int) { e.dropout.step = step }

// feedRowKeys stages a hash of the seed, the step and each row's tokens so far. The masks thus do not depend on
// packing, shared prefixes or ranks. A row's parent is the latest row with the position before its own.
func (e *Engine) feedRowKeys(b Batch) {
	p, d := e.Plan, &e.dropout
	if p.in.RowKeys.Absent() {
		return
	}
	if d.prefixes == nil {
		d.prefixes = make([]uint64, 1+p.positions)
	}
	d.prefixes[0] = device.RandomKey(p.Seed, uint64(d.step))
	keys := e.mail(p.in.RowKeys).I32()
	for row, pos := range b.Pos {
		d.prefixes[pos+1] = device.RandomAt(d.prefixes[pos], uint64(b.IDs[row]))
		keys[row] = int32(d.prefixes[pos+1])
	}
}
